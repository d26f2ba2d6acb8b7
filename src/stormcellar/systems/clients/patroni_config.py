"""Patroni's dynamic configuration, from the description's settings and the user's own."""

import os
from pathlib import Path
from typing import Any, Final

import yaml

TIMEOUTS: Final = ("ttl", "loop_wait", "retry_timeout")
TTL_MIN_S: Final = 5
OF_ONE_NODE: Final = ("scope", "name", "bootstrap", "restapi")
"""These are in a node's own file, beside its addresses and its data directory."""
REACH_OUTSIDE: Final = (
    *("standby_cluster", "recovery_conf", "callbacks", "pg_hba"),
    *("archive_command", "archive_library", "archive_cleanup_command", "restore_command"),
    *("data_directory", "hba_file", "ident_file", "external_pid_file", "log_directory"),
)
"""With these, the test's nodes would use the user's own servers or files, or would lock our clients out."""


def dynamic_config(synchronous: bool, ttl: int, config: str) -> dict[str, Any]:
    """Raises ValueError for a setting that is given twice, or that could affect anything outside the run."""
    ours: dict[str, Any] = {"synchronous_mode": True} if synchronous else {}
    if ttl:
        if ttl < TTL_MIN_S:
            raise ValueError(f"ttl is {ttl}; allowed: at least {TTL_MIN_S} seconds, or 0 for the default")
        loop_s = max(1, ttl // 6)
        ours |= {"ttl": ttl, "loop_wait": loop_s, "retry_timeout": (ttl - loop_s) // 2}
    own = _read(config) if config else {}
    if twice := sorted(ours.keys() & own.keys()):
        raise ValueError(f"config has {twice[0]}, which another setting decides, too; leave out one of them")
    # Without a rewind, a deposed primary could never follow its successor.
    return {**ours, **own, "postgresql": {"use_pg_rewind": True, **(own.get("postgresql") or {})}}


def _read(config: str) -> dict[str, Any]:
    try:
        own = yaml.safe_load(Path(config).read_bytes() if os.path.isfile(config) else config)
    except (OSError, yaml.YAMLError) as error:
        raise ValueError(f"config cannot be read: {error}") from None
    if not isinstance(own, dict) or not isinstance(own.get("postgresql") or {}, dict):
        raise ValueError(
            f"config is {config!r}; allowed: a file of settings in YAML, or a text such as {{ttl: 60}}"
        )
    if not own.keys().isdisjoint(OF_ONE_NODE):
        raise ValueError("config is the file of one node; pass what `patronictl show-config` prints instead")
    if outside := [name for name in _names_in(own) if name in REACH_OUTSIDE]:
        raise ValueError(f"config has {outside[0]}, which is about your own servers or files; remove it")
    return own


def _names_in(settings: object) -> list[str]:
    if not isinstance(settings, dict):
        return []
    return [name for key, value in settings.items() for name in (str(key).lower(), *_names_in(value))]
