"""The words for the result of a search, which should fit on one screen. The page has the rest."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.escape import one_line
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.report.html.findings import Listed, findings_page
from stormcellar.harness.races.code import unwatched_libraries
from stormcellar.harness.races.options import ACCEPTED, FOLDER
from stormcellar.harness.races.pairs import COPIES_MAX
from stormcellar.harness.races.replay.databases.choice import KINDS
from stormcellar.harness.races.results import Fate, Finding, Kind, Symptom
from stormcellar.harness.races.verdict import SuiteResult

BLOCK_LINES_MAX: Final = 40
"""The causes that do not fit into these lines get one line each."""
HEADLINES_MIN: Final = 12
NAMED_MAX: Final = 4
GAPS_MAX: Final = 3
COUNTED_MAX: Final = 100_000
"""Pytest needs an entry in a list for each thing that its last line counts."""
NEVER_COMPARED: Final = "sessions, caches, files, the text of HTML pages, and the calls of mocks"
STATUSES: Final = {0: "valid", 1: "invalid", 3: "failed", 5: "vacuous"}
SUMMARIES: Final[dict[Kind, str]] = {
    "error": "Server errors that only an overlap causes",
    "crash": "Left half done by a crash between two commits",
}
OTHER_FATES: Final[dict[Fate, tuple[str, str]]] = {
    "needless": (
        "needs no try, as its statements cannot form a cycle",
        "need no try, as their statements cannot form a cycle",
    ),
    "apart": ("has no rows on which both requests work", "have no rows on which both requests work"),
    "begun": ("has tries left", "have tries left"),
    "postponed": (
        "has tries that wait until these races are fixed or accepted",
        "have tries that wait until these races are fixed or accepted",
    ),
    "blocked": ("could not be searched completely", "could not be searched completely"),
    "waiting": ("was not reached", "were not reached"),
}
"""The words for one pair and for several."""
RUNNER: Final = "python manage.py test --testrunner stormcellar.django_runner.Races"


class Output:
    """Puts the result of a search into words. `program` is the command that starts a search, and
    `argument_for` names a test on its command line."""

    def __init__(self, result: SuiteResult, program: str, argument_for: Callable[[str], str] = str) -> None:
        self._result, self._program, self._argument_for = result, program, argument_for
        self.causes = by_cause(result.failing)

    def lines(self) -> list[str]:
        """The summary for the terminal. Also writes the page."""
        lines: list[str] = []
        has_room = True
        for number, alike in enumerate(self.causes, 1):
            head, *rest = self.block(alike)
            later = len(self.causes) - number
            if len(lines) >= BLOCK_LINES_MAX and later:
                lines.append(f"The page has {later + 1} more.")
                break
            has_room = has_room and len(lines) + len(rest) + min(later, HEADLINES_MIN) < BLOCK_LINES_MAX
            lines += [f"RACE {number}: {head}", *(rest if has_room else ())]
        if lines:
            lines.append("")
        return [
            *lines,
            *self._summaries(),
            *self._earlier(),
            *self._acceptance(),
            *self._page(),
            *self.coverage(),
        ]

    def block(self, alike: Sequence[Finding]) -> list[str]:
        worst = alike[0]
        lines = []
        for letter, party in zip("AB", worst.parties, strict=False):
            place = f" at {party.place}" if party.place else ""
            lines.append(f"{letter}: {party.title} ({party.status or 'killed'}){place}, from {party.test}")
        lines.append(f"result: {worst.difference}")
        if (new := set(worst.names) - self._result.accepted) != set(worst.names):
            lines.append(f"not accepted: {_some(sorted(new), NAMED_MAX)}")
        if callers := self._other_views(alike):
            lines.append(f"also in: {callers}")
        if diagnosis := worst.explanation.diagnosis:
            lines += [f"why: {diagnosis.title}: {diagnosis.account}", f"fix: {diagnosis.remedy}"]
        lines.append(f"repeat: {self._repetition(worst)}")
        return [one_line(worst.explanation.headline), *[f"  {one_line(line)}" for line in lines]]

    def _other_views(self, alike: Sequence[Finding]) -> str:
        proved, origins = dict.fromkeys(found.route for found in alike), {found.origin for found in alike}
        seen = {symptom.route for symptom in self._unproved() if symptom.origin in origins} - proved.keys()
        parts = [_some(list(proved)[1:], 2 * NAMED_MAX)]
        if seen:
            parts.append(f"{_some(sorted(seen), 2 * NAMED_MAX)} (seen, but not proved separately)")
        return "; ".join(filter(None, parts))

    def _unproved(self) -> list[Symptom]:
        """The symptoms for which a finding of the same cause stands."""
        settled = self._result.settled
        return [symptom for symptom in self._result.unproved if not settled.issuperset(symptom.names)]

    def coverage(self, is_whole: bool = False) -> list[str]:
        result, suite = self._result, self._result.suite
        lines = [*self._covered(), *self._left(), *self._not_compared()] if result.tries else []
        lines += self._single_run(is_whole)
        gaps = result.gaps
        routes = list(gaps)
        shown = routes if is_whole else routes[:GAPS_MAX]
        lines += [f"Not searched completely: {route}, because {gaps[route]}" for route in shown]
        if rest := routes[len(shown) :]:
            lines.append(f"Not searched completely either: {_some(rest, NAMED_MAX)}")
        if suite.concurrent:
            lines.append(f"Left out: {counted(suite.concurrent, 'request')} that began during another one.")
        if libraries := unwatched_libraries(suite.files - set(suite.tests.values())):
            uses = [f"{library} ({os.path.relpath(file)})" for library, file in libraries.items()]
            lines.append(
                f"Not searched: the data that you reach through {', '.join(uses)}. That needs a journey."
            )
        writers = {
            operation.route for operation in suite.operations if operation.writes and operation.status < 500
        }
        reached = writers | {route.partition(" ")[2] for route in writers}
        if views := sorted(suite.writing_views - reached):
            named = _some(views, len(views) if is_whole else 2 * NAMED_MAX)
            lines.append(f"No test reached a write in {counted(len(views), 'view')}: {named}")
        lines = list(map(one_line, [*lines, *self._other_database(), *self._other_runner()]))
        if result.error:
            lines.append(f"The search could not be completed: {result.error}")
        elif not result.tries:
            lines.append(
                f"Nothing could be tried{self._why_nothing()}, so this run says nothing about races."
            )
        elif blocked := result.mostly_blocked:
            lines.append(
                f"Too little was searched for this run to pass: it could not handle {blocked.number:,} of "
                f"the {counted(blocked.reached, blocked.noun)} that it reached. Remove the reasons above, "
                "or only select the tests that can be searched."
            )
        return lines

    def shortfalls(self) -> dict[str, int]:
        """What the last line of the command must mention, with the words that follow each number."""
        fates = self._result.fates()
        counts = [
            (fates["waiting"], "pair", "not searched"),
            (fates["begun"] + fates["postponed"], "pair", "not searched completely"),
            (len(self._result.suite.failures), "test", "not searched completely"),
            (len(self._result.gaps), "view", "not searched completely"),
        ]
        shortfalls = {}
        for count, noun, how in counts:
            if count > COUNTED_MAX:
                shortfalls[f"thousand {noun}s {how}"] = count // 1_000
            elif count:
                shortfalls[f"{counted(count, noun).partition(' ')[2]} {how}"] = count
        return shortfalls

    def _covered(self) -> Iterator[str]:
        """Accounts for each pair. A pair is only covered once it has had all of its tries."""
        result, fates = self._result, self._result.fates()
        writing = sum(pair.kind == "itself" for pair in result.pairs.chosen)
        text = (
            f"Covered: {fates['covered']:,} of {counted(result.pairs.total, 'pair')} "
            f"of {counted(writing, 'writing request')} (of {result.suite.requests:,} sent). "
            f"The search made {counted(result.tries, 'try', 'tries')} "
            f"and {counted(result.replays, 'replay')} on {KINDS[result.database.kind].title}."
        )
        if result.remembered:
            text += " That includes earlier commands, because the project is unchanged."
        yield text
        if others := [counted(fates[fate], *words) for fate, words in OTHER_FATES.items() if fates[fate]]:
            yield f"Other pairs: {'; '.join(others)}."

    def _left(self) -> Iterator[str]:
        result = self._result
        if result.error or not (result.waiting or result.pairs.left_out):
            return
        amounts = []
        if tries := sum(len(own.left) for own in result.results.values()):
            amounts.append(f"about {counted(tries, 'try', 'tries')}")
        if pairs := result.fates()["waiting"]:
            amounts.append(f"the tries of {counted(pairs, 'pair')} that the search has not reached")
        if result.was_interrupted:
            why = "The search was interrupted"
        elif result.is_out_of_time:
            why = "The time of --races-time ran out"
        else:
            why = "This command has reached its limit for repetitions and unlikely tries"
        yield f"Left: {' and '.join(amounts)}. {why}. The next command continues there."

    def _single_run(self, is_whole: bool) -> Iterator[str]:
        """A test that has failed may not have sent all of its requests."""
        result, failures = self._result, self._result.suite.failures
        if not (result.options.runs_once and (result.suite.tests or failures)):
            return
        database, number = KINDS[result.database.kind].title, counted(len(result.suite.tests), "test")
        yield (
            f"Not checked: whether your tests pass. With --races-once, {number} only ran for the search, "
            f"on a private {database}."
        )
        if result.run_again:
            yield (
                f"{counted(len(result.run_again), 'test')} had to run again, because a batch only keeps "
                f"{COPIES_MAX} requests."
            )
        tests = list(failures)
        shown = tests if is_whole else tests[:GAPS_MAX]
        for test in shown:
            yield f"Not searched completely: {test or 'a set-up'}, because it failed there: {failures[test]}"
        if rest := tests[len(shown) :]:
            yield f"Not searched completely either: {_some(rest, NAMED_MAX)}"

    def _other_database(self) -> Iterator[str]:
        """The remedy for tests that only work on their own kind of database."""
        result = self._result
        if not any(searched.lacks_replay for searched in result.results.values()):
            return
        used = KINDS[result.database.kind]
        for name, kind in KINDS.items():
            if kind is not used and kind.name in result.suite.vendors:
                example = " (it ignores a text's length, and often foreign keys)" if name == "sqlite" else ""
                yield (
                    f"Your tests use {kind.title}, which may accept what {used.title} rejects{example}. "
                    f"To search on {kind.title} instead, add --races-db {name}. "
                    f"If production uses {used.title}, make these tests pass there."
                )

    def _other_runner(self) -> Iterator[str]:
        """Without pytest-django, pytest usually finds no tests in a project of Django."""
        result = self._result
        command = result.options.command
        if not (result.suite.has_run or command.script) and Path(command.cwd, "manage.py").exists():
            yield f"If Django runs your tests, set up pytest-django, or search with `{RUNNER}`."

    def _not_compared(self) -> Iterator[str]:
        result = self._result
        solo = [result.results.get(pair.digest) for pair in result.pairs.chosen if pair.kind == "itself"]
        lacking = [searched.unknown for searched in solo if searched and searched.tries and not searched.gaps]
        unknown = set.intersection(*lacking) if lacking else set()
        ignored = [name for name in result.options.ignored if name not in unknown]
        yield f"Not compared: {', '.join([*ignored, NEVER_COMPARED])}."
        if unknown:
            yield f"--races-ignore had no effect: there is no table or column {' or '.join(sorted(unknown))}."

    def _earlier(self) -> Iterator[str]:
        notes = sorted(self._result.earlier, key=lambda note: note.fate != "untried")
        for note in notes[:GAPS_MAX]:
            sentence = one_line(in_words(note))
            yield f"{sentence[0].upper()}{sentence[1:]}."
        if rest := notes[GAPS_MAX:]:
            yield f"This search also lacks {counted(len(rest), 'other earlier finding')}."

    def _why_nothing(self) -> str:
        if not self._result.suite.has_run:
            return ": no test has run"
        if not self._result.suite.requests:
            return ": no test sent a request through the client of Django, Flask, Starlette, WebTest or httpx"
        if not self._result.pairs.chosen:
            return (
                ": no request of a supported test client wrote to a database through Django or SQLAlchemy; "
                "direct calls of views are not seen"
            )
        return ""

    def _summaries(self) -> Iterator[str]:
        result = self._result
        if result.options.is_strict:
            return
        for kind, title in SUMMARIES.items():
            if routes := list(dict.fromkeys(found.route for found in result.new if found.kind == kind)):
                yield one_line(f"{title}: {_some(routes, NAMED_MAX)}")

    def _acceptance(self) -> Iterator[str]:
        result = self._result
        accepted = len(result.names & result.accepted)
        if result.newly_accepted:
            yield f"Added {counted(result.newly_accepted, 'finding')} to {ACCEPTED}; commit that file."
        elif accepted:
            yield f"{ACCEPTED} accepts {counted(accepted, 'finding')} of this search."
        if self.causes:
            yield "To accept these races, so that only new ones fail, run this command with --races-accept."
        elif result.tries and not accepted:
            yield (
                "No race was found in the part that was searched."
                if result.gaps or result.suite.failures or not result.is_whole
                else "No race was found."
            )

    def _repetition(self, found: Finding) -> str:
        options = self._result.options
        own = {party.test for party in found.parties}
        words = [self._argument_for(test) for test in self._result.suite.tests if test in own]
        if found.kind != "race":
            words.append("--races-strict")
        if options.runs_once:
            words.append("--races-once")
        if options.database:
            words.append(f"--races-db={options.database}")
        if options.ignored:
            words.append(f"--races-ignore={','.join(options.ignored)}")
        return f"{self._program} --races-again {shlex.join(words)}"

    def _page(self) -> Iterator[str]:
        result = self._result
        if not result.results:
            return
        if result.why_not_kept:
            yield f"The results could not be kept for the next command: {result.why_not_kept}"
        new = [found for alike in by_cause(result.new) for found in alike]
        listed = [Listed(found.title, found.explanation, self._repetition(found)) for found in new]
        notes = self.coverage(is_whole=True)
        notes += [f"Accepted: {name}" for name in sorted(result.names & result.accepted)]
        titles = {symptom.title for symptom in self._unproved()}
        notes += [f"Seen, but not proved separately: {title}" for title in sorted(titles)]
        notes += map(in_words, result.earlier)
        status, path = STATUSES[result.exit_code], result.options.root / FOLDER / "report.html"
        page = findings_page("The test suite", status, listed, (), notes, "no new race was found")
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(path, page.encode(errors="replace"))
        except (OSError, ArtifactsError) as error:
            yield f"The page could not be written: {error}"
        else:
            yield f"Details: {os.path.relpath(path)}"


def by_cause(findings: Sequence[Finding]) -> list[list[Finding]]:
    """The worst comes first, and of equally bad ones the one with the most callers. A race without a known
    cause, such as a wrong status, joins the worst cause of its view."""
    groups: dict[str, list[Finding]] = {}
    of_views: dict[tuple[Kind, str], str] = {}
    for found in sorted(findings, key=lambda found: not found.cause):
        of_view = of_views.setdefault((found.kind, found.route), found.cause or found.title)
        groups.setdefault(found.cause or of_view, []).append(found)
    return sorted(groups.values(), key=lambda alike: (alike[0].kind != "race", alike[0].harm, -len(alike)))


def _some(names: Sequence[str], most: int) -> str:
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more
