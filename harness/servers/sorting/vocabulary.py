"""The commands that a client was seen to send, from which experiments take their replacements."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from random import Random

from stormcellar.checkers.dumps.records import Script, parts_of, verb_of


class Vocabulary:
    """`by_verb` has all those commands."""

    def __init__(self) -> None:
        self.by_verb = defaultdict[str, set[str]](set)
        self._words = defaultdict[str, set[str]](set)
        self._frames: dict[str, set[str]] = {}
        """The words that all commands of a verb have, such as the separator in a transaction."""

    def learn(self, commands: Iterable[str]) -> None:
        for command in set(commands):
            verb, words = verb_of(command), command.split()
            self.by_verb[verb].add(command)
            self._words[verb].update(words)
            self._frames.setdefault(verb, set(words)).intersection_update(words)

    def samples(self, most: int) -> list[Script]:
        """Single commands, each with another verb."""
        verbs = Random(0).sample(sorted(self.by_verb), min(most, len(self.by_verb)))
        return [Script((min(self.by_verb[verb]),)) for verb in verbs]

    def unwrapped(self, script: Script) -> Script:
        """Replaces each command that contains others, as a transaction does, by those others."""
        parts = []
        for commands in (script.before, script.during, script.after):
            parts.append(tuple([inner for each in commands for inner in self._within(each) or [each]]))
        return Script(*parts)

    def _within(self, command: str) -> list[str]:
        """A made-up command might leave its namespace. So outside a block, a run of words only counts as a
        command if it reaches to the wrapper's next separator, and if the client has sent most of them with
        that verb."""
        if parts := parts_of(command):
            return [each.rstrip("; ") for each in parts[1:-1]]
        wrapper, found = verb_of(command), []
        words, frame = command.split()[len(wrapper.split()) :], self._frames.get(wrapper, set())
        while words:
            own = self._words.get(verb_of(" ".join(words[:2])), set())
            end = next((at for at, word in enumerate(words) if word in frame and word not in own), len(words))
            run = words[:end]
            if 2 * sum(word in own for word in run) > len(run):
                found += self._within(" ".join(run)) or [" ".join(run)]
                words = words[len(run) :]
            else:
                words = words[1:]
        return found
