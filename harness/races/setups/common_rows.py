"""Brings two requests onto one row, if an update of one of them could undo a change of the other.

Their usual setup is the first one in which both work, and each may still have its own row there, such as
the profile of its own user. So we send either of them to the rows that the other one changes.

Many tests also send a form back as they have got it, so that its update changes nothing that could be undone.
Such a request gets another value for one of its fields. Whatever we guess, the result is a request that a
client could send, and it only counts if the application accepts it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from stormcellar.checkers.serial.changes import bare_name
from stormcellar.harness.overlaps.derivation.mentions import login_of, with_login
from stormcellar.harness.overlaps.derivation.usage import Usage
from stormcellar.harness.overlaps.messages import RecordedRequest
from stormcellar.harness.races.model.pairs import Pair
from stormcellar.harness.races.setups.moves import ROWS_MAX, moved_to_row, owner_of
from stormcellar.harness.races.setups.setups import PairSetup, Setups, SoloRun, as_compared
from stormcellar.harness.races.setups.undone import WriteSite, kept_columns, site_of, undone_columns

EDITS_MAX: Final = 3
"""The fields that are tried, because a form may refuse or ignore the new value."""
_FIELD: Final = re.compile(rb'name="(\w+)"\r\n\r\n|(?:^|&)(\w+)=|"(\w+)":\s*"?')
_NO_TEXT: Final = re.compile(rb"[\d\[{-]|(on|true|false|null|none)\b", re.IGNORECASE)


class WriteBack(NamedTuple):
    """An update that would undo a change in this `table`."""

    table: str
    site: WriteSite


def unmet_write_backs(setups: Setups, pair: Pair, known: Sequence[PairSetup]) -> set[WriteBack]:
    """The write-backs that the pair may have, but has in none of the `known` setups. This replays nothing
    new."""
    if pair.kind == "itself":
        return set()
    one, two = setups.at_home(pair.first).host, setups.at_home(pair.second).host
    possible = _write_backs(one, two, shares_rows=False).union(_after_edit(one, two), _after_edit(two, one))
    return possible.difference(*(_write_backs(setup.host, setup.guest, shares_rows=True) for setup in known))


def on_common_rows(setups: Setups, pair: Pair, known: Sequence[PairSetup]) -> Iterator[PairSetup]:
    """Finds further setups, each with a write-back that no earlier one has. Raises as `Setups` does."""
    unmet = unmet_write_backs(setups, pair, known)
    for table in sorted({each.table for each in unmet}):
        wanted = {each for each in unmet if each.table == table}
        for setup in _candidates(setups, pair, table, wanted):
            if met := wanted & _write_backs(setup.host, setup.guest, shares_rows=True):
                wanted -= met
                yield as_compared(setup)
            if not wanted:
                break


def on_rows_of_other_test(setups: Setups, pair: Pair, known: Sequence[PairSetup]) -> Iterator[PairSetup]:
    """Finds setups on the rows of the request that hosts none of the `known` ones, if there is such a
    request. Raises as `Setups` does.

    They have no further write-back, so only the base of a change needs them. If the change has split one
    `save()` into two, `on_common_rows` goes to these rows for the second one, and finds old races there."""
    one, two = setups.at_home(pair.first).host, setups.at_home(pair.second).host
    tables = sorted({each.table for each in _write_backs(one, two, shares_rows=False)})
    hosts = {setup.host.operation.id for setup in known}
    for host, guest in ((one, two), (two, one)):
        if host.operation.id in hosts:
            continue
        for table in tables:
            yield from map(as_compared, _on_changed_rows(setups, host, guest, table))


def with_edit(request: RecordedRequest, field: str) -> RecordedRequest:
    """The request with one more letter at the beginning of this field's text."""
    at = text_fields(request)[field]
    return request._replace(body=request.body[:at] + b"x" + request.body[at:])


def text_fields(request: RecordedRequest) -> dict[str, int]:
    """The fields of a form or of JSON that may hold any text, each with the position of its value."""
    return {name: at for name, at in fields_of(request).items() if not _NO_TEXT.match(request.body, at)}


def fields_of(request: RecordedRequest) -> dict[str, int]:
    return {b"".join(match.groups(b"")).decode(): match.end() for match in _FIELD.finditer(request.body)}


def _candidates(setups: Setups, pair: Pair, table: str, wanted: set[WriteBack]) -> Iterator[PairSetup]:
    """Finds setups on a common row of this table: first with the requests as they are, and then with an edit
    for the write-backs that are still `wanted`, which the caller removes as it meets them."""
    one, two = setups.at_home(pair.first).host, setups.at_home(pair.second).host
    if wanted & _write_backs(one, two, shares_rows=False):
        yield from _on_changed_rows(setups, one, two, table)
        yield from _on_changed_rows(setups, two, one, table)
    for writer, form in ((one, two), (two, one)):
        lacking = wanted - _write_backs(one, two, shares_rows=False)
        fields = [
            field for each, own in _after_edit(writer, form).items() if each in lacking for field in own
        ]
        for field in list(dict.fromkeys(fields))[:EDITS_MAX]:
            if edited := _edited(setups, form, table, field):
                for host, guest in ((writer, edited), (edited, writer)):
                    for setup in _on_changed_rows(setups, host, guest, table):
                        edit = f"{form.operation.route} got another value for {field}"
                        yield setup._replace(derivation=f"{edit}, and {setup.derivation}")
                break


def _edited(setups: Setups, form: SoloRun, table: str, field: str) -> SoloRun | None:
    """Sends the edited request to the rows of its own test, and returns the run if it stores that field."""
    replay = form.execution.replay
    replay = replay._replace(request=with_edit(replay.request, field))
    solo = setups.run_solo(form.operation, replay, setups.at_home(form.operation).contents)
    has_stored = any((bare_name(its), column) == (table, field) for its, column in solo.effects)
    return solo if has_stored and solo.execution.status == form.execution.status else None


def _on_changed_rows(setups: Setups, host: SoloRun, guest: SoloRun, table: str) -> Iterator[PairSetup]:
    """Sends the guest to each row of this table that the host changes. It either names that row, or is sent
    by the user to whom the row belongs, or by the host's user."""
    if not setups.has_rows(host, guest):
        return
    of_host, of_guest, route = _usage(setups, host), _usage(setups, guest), guest.operation.route
    sent = set[RecordedRequest]()
    for row in of_host.changed(table)[:ROWS_MAX]:
        request, owner = moved_to_row(of_guest, of_host, table, row), owner_of(row, table, of_guest)
        if owner and (setup := setups.visit_as(owner, host, guest, request)):
            yield setup._replace(derivation=f"{route} got another user, to reach the same row of {table}")
        for form in (request, with_login(request, login_of(of_host.request) or login_of(request))):
            if form not in sent and (setup := setups.visit(host, guest, form)):
                yield setup._replace(derivation=f"{route} was sent to the same row of {table}")
            sent.add(form)


def _usage(setups: Setups, solo: SoloRun) -> Usage:
    """The keys and rows that a run on the rows of its own test uses. Its request may have been edited."""
    usual = setups.usage(setups.at_home(solo.operation).host)
    request = solo.execution.replay.request
    return usual if request == usual.request else replace(usual, request=request, changes=solo.changes)


def _write_backs(one: SoloRun, two: SoloRun, shares_rows: bool) -> set[WriteBack]:
    """The updates of either request that would undo a change of the other."""
    found = set[WriteBack]()
    for own, other in ((one, two), (two, one)):
        for seen in own.observation.own:
            undone = undone_columns(seen.footprint.accesses, own.changes, other.changes, shares_rows)
            found.update(WriteBack(bare_name(table), site_of(seen.step)) for table, _ in undone)
    return found


def _after_edit(writer: SoloRun, form: SoloRun) -> dict[WriteBack, list[str]]:
    """The updates of the writer that would undo an edit of the form, each with the fields for that. A field
    that the writer has itself does not count, because it is meant to replace the value."""
    own = fields_of(writer.execution.replay.request)
    fields = [field for field in text_fields(form.execution.replay.request) if field not in own]
    stored = {(table, column) for table, _, columns in _kept(form) for column in columns} if fields else set()
    found = {}
    for table, site, columns in _kept(writer) if stored else ():
        if editable := [field for field in fields if field in columns and (table, field) in stored]:
            found[WriteBack(table, site)] = editable
    return found


def _kept(solo: SoloRun) -> Iterator[tuple[str, WriteSite, frozenset[str]]]:
    """The table and the site of each update, with the columns in which it writes the old value."""
    for seen in solo.observation.own:
        for access in seen.footprint.accesses:
            if access.overwritten:
                yield bare_name(access.name), site_of(seen.step), kept_columns(access, solo.changes)
