"""The hazards of PostgreSQL. Any login may read the catalogs that show them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, some_of

Rows = Callable[[str], Sequence[Any]]
"""Runs a statement, and returns its rows."""

PUBLICATIONS_OF_ALL: Final = "SELECT pubname FROM pg_publication WHERE puballtables"
HAS_PUBLICATIONS_OF_SCHEMAS: Final = "SELECT 1 WHERE to_regclass('pg_publication_namespace') IS NOT NULL"
PUBLICATIONS_OF_SCHEMA: Final = """
    SELECT pubname FROM pg_publication p
    JOIN pg_publication_namespace ON pnpubid = p.oid JOIN pg_namespace n ON n.oid = pnnspid
    WHERE nspname = current_schema()"""
SLOTS: Final = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary"
SLOTS_OF_ALL: Final = """
    SELECT slot_name FROM pg_replication_slots WHERE database = current_database() AND plugin <> 'pgoutput'"""
"""The built-in plugin only sends what a publication has. Others, such as wal2json, may send every table."""
EVENT_TRIGGERS: Final = """
    SELECT evtname FROM pg_event_trigger t
    WHERE evtenabled IN ('O', 'A') AND evtevent IN ('ddl_command_start', 'ddl_command_end', 'sql_drop')
    AND (evttags IS NULL OR evttags && ARRAY['CREATE TABLE', 'DROP TABLE'])
    AND NOT EXISTS (
        SELECT FROM pg_depend WHERE classid = 'pg_event_trigger'::regclass AND objid = t.oid AND deptype = 'e'
    )"""
"""Those of extensions, such as TimescaleDB, are left out, because they have to expect unrelated tables."""
UNLOGGED: Final = """
    SELECT current_database() || '.' || c.oid::regclass::text FROM pg_class c
    WHERE relpersistence = 'u' AND CASE relkind
        WHEN 'r' THEN pg_relation_size(c.oid) > 0
        WHEN 'S' THEN NOT EXISTS (
            SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid
            AND deptype IN ('a', 'i')
        )
    END"""
"""The tables with rows, and the sequences that belong to no table."""
OTHER_DATABASES: Final = """
    SELECT datname FROM pg_database
    WHERE datallowconn AND NOT datistemplate AND datname <> current_database()"""
UNSAFE_SETTINGS: Final = (
    "SELECT name FROM pg_settings WHERE name IN ('fsync', 'full_page_writes') AND setting = 'off'"
)
ELSEWHERE: Final = "create an empty database in the same cluster, and connect to that one instead"
LOSES_UNLOGGED: Final = caused_by(Disruption.CRASH, Disruption.FAILOVER)
OID: Final = "SELECT oid FROM pg_database WHERE datname = %s"
FILE_SURVEY: Final = """\
[ $# = 1 ] && cd "/proc/$1/cwd" && [ -f PG_VERSION ] || exit 0
found=$(find -L base pg_tblspc -ignore_readdir_race -type l -o -name '*_init') || exit 0
for file in $found; do
    [ ! -L "$file" ] || exit 0
    [ ! -s "${file%_init}" ] || echo "$file"
done
echo complete
"""
"""Lists the unlogged relations that are not empty, which are those with an `_init` fork. The server works in
its data directory. It gives up at a link to a tablespace that it cannot follow."""


class UnloggedFiles(NamedTuple):
    """The OIDs of the `databases` that have unlogged data. The index of an empty table counts, too, because
    its file looks like a sequence's."""

    databases: frozenset[int]


def of_server(rows: Rows) -> Iterator[Hazard]:
    """The hazards that each server has for itself. A standby may have slots of its own."""
    if slots := names(rows, SLOTS_OF_ALL):
        problem = f"the slot {some_of(slots)} would send the run's table to a consumer that does not know it"
        yield Hazard(caused_by(Disruption.WRITE), problem, ELSEWHERE)
    for setting in names(rows, UNSAFE_SETTINGS):
        problem = (
            f"{setting} is off, so the data could be corrupted if a watchdog resets the host after a crash"
        )
        yield Hazard(caused_by(Disruption.CRASH), problem, "turn it on")


def of_new_table(rows: Rows) -> Iterator[Hazard]:
    publications = names(rows, PUBLICATIONS_OF_ALL)
    if rows(HAS_PUBLICATIONS_OF_SCHEMAS):
        publications += names(rows, PUBLICATIONS_OF_SCHEMA)
    if publications:
        problem = (
            f"the publication {some_of(publications)} would include the run's table, which stops every "
            "subscriber for good"
        )
        yield Hazard(caused_by(Disruption.WRITE), problem, ELSEWHERE)
    if triggers := names(rows, EVENT_TRIGGERS):
        problem = f"the event trigger {some_of(triggers)} would act on the run's table, and might publish it"
        yield Hazard(caused_by(Disruption.WRITE), problem, ELSEWHERE)


def of_database(rows: Rows) -> Iterator[Hazard]:
    """Only the primary has the contents of unlogged tables."""
    if tables := names(rows, UNLOGGED):
        problem = f"a crash or a failover would empty {some_of(tables)}, which PostgreSQL does not log"
        yield Hazard(LOSES_UNLOGGED, problem, "use ALTER TABLE ... SET LOGGED, or TRUNCATE")


def of_closed_database(name: str, oid: int, refusal: str, files: UnloggedFiles | None) -> Iterator[Hazard]:
    """The server has given this `refusal` to our login, so only its `files` can show unlogged data."""
    if files is not None and oid not in files.databases:
        return
    doubt = "may have" if files is None else "has"
    problem = (
        f"the database {name} {doubt} unlogged tables, which a crash or a failover would empty, and the "
        f"login cannot look into it ({refusal})"
    )
    yield Hazard(
        LOSES_UNLOGGED, problem, "admit it there in pg_hba.conf, where it needs no right but CONNECT"
    )


def read_file_survey(output: str) -> UnloggedFiles | None:
    """Returns None unless the `FILE_SURVEY` has seen the whole data directory."""
    *paths, last = output.splitlines() or [""]
    folders = [PurePosixPath(path).parent.name for path in paths]
    if last != "complete" or not all(map(str.isdecimal, folders)):
        return None
    return UnloggedFiles(frozenset(map(int, folders)))


def names(rows: Rows, statement: str) -> list[str]:
    """With the encoding SQL_ASCII, the driver returns bytes."""
    found = [
        name.decode(errors="replace") if isinstance(name, bytes) else name for (name,) in rows(statement)
    ]
    return sorted(found)
