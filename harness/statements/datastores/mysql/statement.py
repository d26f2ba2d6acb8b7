"""The requests that a client sends to MySQL."""

from __future__ import annotations

import re

from stormcellar.harness.statements.sql import statement as sql_statement


class Statement(sql_statement.Statement):
    chatter = re.compile(
        r"USE [^;]*$|SET (?!.*(?:;|\bFROM\b|\bFOR\b|ISOLATION|lock_wait_timeout))"
        r"|SELECT (?:@@|VERSION\(\)|DATABASE\(\))(?!.*(?:;|\bFROM\b))",
        re.IGNORECASE,
    )


class Formality(Statement):
    """A request that executes no statement, such as a login or a preparation."""

    @property
    def is_chatter(self) -> bool:
        return True
