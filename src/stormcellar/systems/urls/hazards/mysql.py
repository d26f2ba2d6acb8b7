"""The hazards of MySQL and MariaDB. A server only shows the tables on which the login has some privilege."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

import pymysql

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, some_of

Records = Callable[[str], Sequence[Mapping[str, Any]]]
"""Runs a statement, and returns its rows by the names of their columns."""

TABLES: Final = """
    SELECT concat(table_schema, '.', table_name) AS name, engine AS kind FROM information_schema.tables
    WHERE table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
    AND engine <> 'InnoDB' ORDER BY name"""
CRASH_SAFE: Final = ("aria", "rocksdb", "tokudb", "blackhole", "federated", "spider", "s3", "sequence")
"""These engines recover from a log, or keep no rows on this server."""
FILTERS: Final = (
    *("replicate_do_db", "replicate_ignore_db", "replicate_do_table", "replicate_ignore_table"),
    *("replicate_wild_do_table", "replicate_wild_ignore_table"),
)
BINLOG_FILTERS: Final = ("binlog_do_db", "binlog_ignore_db")
ACCESS_DENIED: Final = 1227
SYNTAX_ERROR: Final = 1064
TO_INNODB: Final = "use ALTER TABLE ... ENGINE=InnoDB"


def find(records: Records) -> Iterator[Hazard]:
    variables = {row["Variable_name"].lower(): row["Value"] for row in records("SHOW GLOBAL VARIABLES")}
    is_galera = variables.get("wsrep_on") == "ON"
    yield from _of_engines(records, is_galera)
    if variables.get("group_replication_group_name"):
        problem = (
            "Group Replication would lose its majority, and stay down until you restore the group by hand"
        )
        yield Hazard(caused_by(Disruption.LOST_MAJORITY), problem, "add members, or choose other faults")
    else:  # a group allows no filters
        yield from _of_filters(records, variables, is_galera)


def _of_engines(records: Records, is_galera: bool) -> Iterator[Hazard]:
    tables: dict[str, list[str]] = {}
    for row in records(TABLES):
        tables.setdefault(row["kind"], []).append(row["name"])
    for engine, names in tables.items():
        which = f"the {engine} table {some_of(names)}"
        if is_galera:
            problem = (
                f"Galera may not replicate {which}, and overwrites it when a member copies another's data"
            )
            yield Hazard(caused_by(Disruption.RESTART, Disruption.FAILOVER), problem, TO_INNODB)
        elif engine.lower() == "memory":
            yield Hazard(caused_by(Disruption.RESTART), f"a restart would empty {which}", TO_INNODB)
        elif engine.lower() not in CRASH_SAFE:
            yield Hazard(caused_by(Disruption.CRASH), f"a crash could corrupt {which}", TO_INNODB)


def _of_filters(records: Records, variables: Mapping[str, str], is_galera: bool) -> Iterator[Hazard]:
    """MariaDB shows its replicas' filters to everybody, and those of its binary log since release 11.2.
    Whatever is not among the variables takes a privilege."""
    settings = [variables]
    try:
        if FILTERS[0] not in variables and not is_galera:
            settings += _status(records, "SHOW REPLICA STATUS", "SHOW SLAVE STATUS")
        if BINLOG_FILTERS[0] not in variables and variables.get("log_bin") != "OFF":
            settings += _status(records, "SHOW BINARY LOG STATUS", "SHOW MASTER STATUS")
    except pymysql.MySQLError as error:
        if error.args[0] != ACCESS_DENIED:
            raise
        problem = "the login cannot see whether a replication filter would make a failover lose tables"
        yield Hazard(caused_by(Disruption.FAILOVER), problem, "grant it REPLICATION CLIENT")
    filters = [name for name in (*FILTERS, *BINLOG_FILTERS) if any(each.get(name) for each in settings)]
    if filters:
        problem = f"{some_of(filters)} keeps changes from a replica, so a failover could lose them"
        yield Hazard(caused_by(Disruption.FAILOVER), problem, "replicate everything to each possible leader")


def _status(records: Records, statement: str, older_statement: str) -> list[Mapping[str, str]]:
    try:
        rows = records(statement)
    except pymysql.MySQLError as error:
        if error.args[0] != SYNTAX_ERROR:
            raise
        rows = records(older_statement)
    return [{name.lower(): value for name, value in row.items()} for row in rows]
