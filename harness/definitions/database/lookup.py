"""Finds the class of a system by its name, and creates it with its settings.

The class of a `Database` can be found although libraries are missing that its file imports, as the class says
how to install them. All errors are a `PlanError` of one sentence.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import pkgutil
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final, Literal, NamedTuple, get_args, get_origin, get_type_hints

import msgspec

import stormcellar.systems as gallery
from stormcellar.checkers.convergence import COPIES
from stormcellar.harness.core.interfaces.commands import DUMPS, METHODS
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.plan.user_class import add_current_directory
from stormcellar.harness.core.runner.client_exceptions import place
from stormcellar.harness.definitions.database.behaviours import Behaviour
from stormcellar.harness.definitions.database.clients import Client
from stormcellar.harness.definitions.database.commands import exemptions, why_no_commands
from stormcellar.harness.definitions.database.database import Database, Option
from stormcellar.harness.definitions.database.requirements import check_libraries, use_installed_programs
from stormcellar.passwords import MASK

REPAIR: Final = "repair"
OP_TIMEOUT: Final = "op-timeout"
DISK_MIB_MIN: Final = 16
_KINDS: Final = {bool: "true or false", int: "a whole number", float: "a number"}


class SystemClass(NamedTuple):
    """`absent`: the modules that its file imports, and that are not installed."""

    kind: Callable[..., Any]
    absent: tuple[str, ...]


class _AbsentName(type):
    """Stands for a name in a module that is not installed. It has any attribute, because the name may be a
    submodule, as in `from kazoo import exceptions`. A description's own subclasses only have their own."""

    def __getattr__(cls, name: str) -> Any:
        if name.startswith("__") or cls.__bases__ != (Exception,):
            raise AttributeError(name)
        return _AbsentName(name, (Exception,), {})


class _AbsentModule(ModuleType):
    """Stands for a module that is not installed. Each of its attributes is an exception class, which can be
    caught and subclassed."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.__path__ = []  # so that it may have submodules

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        return _AbsentName(name, (Exception,), {})


def names() -> tuple[str, ...]:
    """The systems of the gallery, each of which is one file. A name has hyphens for its file's
    underscores."""
    files = [module.name for module in pkgutil.iter_modules(gallery.__path__) if not module.ispkg]
    return tuple(sorted(file.replace("_", "-") for file in files))


def _module_of(name: str) -> str:
    return name.replace("-", "_")


class Outline(NamedTuple):
    """The first line of a gallery file, and the names of its examples."""

    summary: str
    examples: tuple[str, ...]


def outline(name: str) -> Outline:
    """Read from the source, as the libraries of all databases together take seconds to import."""
    file = next(
        path for folder in gallery.__path__ if (path := Path(folder, f"{_module_of(name)}.py")).exists()
    )
    tree = ast.parse(file.read_bytes())
    assigned = [node for node in ast.walk(tree) if isinstance(node, (ast.Assign, ast.AnnAssign))]
    examples = [
        str(ast.literal_eval(key))
        for node in assigned
        if ast.unparse(node).startswith(("examples =", "examples:")) and isinstance(node.value, ast.Dict)
        for key in node.value.keys
        if key is not None
    ]
    return Outline((ast.get_docstring(tree) or "").partition("\n")[0].rstrip("."), tuple(examples))


def find(name: str) -> SystemClass:
    """The class for MODULE:CLASS, with modules of the current directory, or for a name of the gallery."""
    module_name, _, class_name = name.partition(":")
    if not class_name and name not in names():
        allowed = f"{', '.join(names())}, or MODULE:CLASS for your own (docs/how-to/systems.md)"
        raise PlanError(f"--system is {name!r}; allowed: {allowed}")
    try:
        if not class_name:
            module, absent = _import(f"{gallery.__name__}.{_module_of(name)}")
            kind = _only_database(module, name)
        else:
            add_current_directory()
            module, absent = _import(module_name)
            kind = getattr(module, class_name)
            _check_attributes(kind)
        use_installed_programs(kind)
        return SystemClass(kind, absent)
    except (Exception, SystemExit) as error:
        raise error if isinstance(error, PlanError) else cannot_create(name, error) from None


def _check_attributes(kind: Any) -> None:
    for name in ("packages", "programs", "libraries", "peer_ports"):
        if isinstance(value := getattr(kind, name, ()), (str, int)):
            raise PlanError(f"--system: its {name} is {value!r}; allowed: a list, as in [{value!r}]")
    ports = {"port": (kind.port,), "peer_ports": kind.peer_ports} if issubclass(kind, Database) else {}
    for name, numbers in ports.items():
        if any(isinstance(number, str) for number in numbers):
            raise PlanError(f"--system: its {name} is {getattr(kind, name)!r}; allowed: whole numbers")


def create(name: str, settings: Sequence[str] = ()) -> Any:
    """The `Database` or `System` with these settings, each NAME=VALUE."""
    kind, absent = find(name)
    check_libraries(name, kind, absent)
    return create_from(name, kind, settings)


def create_from(name: str, kind: Callable[..., Any], settings: Sequence[str]) -> Any:
    """An instance of the class with these settings. `name` is for messages."""
    try:
        return kind(**_arguments(name, kind, settings))
    except (Exception, SystemExit) as error:
        raise error if isinstance(error, PlanError) else cannot_create(name, error) from None


def _is_operation(member: object) -> bool:
    """`inspect` takes any descriptor without `__set__` for a method, and a behaviour is one."""
    return inspect.isroutine(member) and not isinstance(member, Behaviour)


def _base_with_sessions(system: Database) -> type[Database] | None:
    """The description of the gallery from which it derives, if that one has sessions of its own in place of a
    client, and the system connects as that one does."""
    for kind in type(system).__mro__:
        if kind.__module__.startswith(f"{gallery.__name__}."):
            has_sessions = getattr(kind, "client", None) is Client or hasattr(kind, "session")
            return kind if has_sessions and issubclass(kind, Database) else None
        if "session" in vars(kind):
            break
    return None


def facts(system: object, is_simulated: bool = False) -> dict[str, Any]:
    """The fields of a plan that describe the system to the analysis. The sessions of a `System` have the
    levels of the bundled store. Raises `PlanError`.

    The bundled store only has a client for its commands, because its sessions carry out all other
    operations. If it `is_simulated`, it has no commands either."""
    if not isinstance(system, Database):
        return {"offers": ("quorums",)}
    client = getattr(system, "client", Client)  # a service may have client functions instead
    if (base := _base_with_sessions(system)) and client not in (Client, base.client):
        raise PlanError(
            f"--system: its client {client.__name__} would never be used, because its base class has a "
            "protocol of its own; remove the client, or derive the description from Database"
        )
    has_commands = not why_no_commands(client)
    is_only_for_commands = has_commands and system.traits.rules is not None
    if is_only_for_commands:
        client, has_commands = Client, base is not None and not is_simulated
    methods = [name for name in dir(client) if not name.startswith("_") and not hasattr(Client, name)]
    own = tuple([name for name in methods if _is_operation(getattr(client, name))])
    operations = tuple(system.traits.operations) or own
    isolation = {"transactions": system.transactions} if "txn" in own or operations != own else {}
    levels, may_lose = dict(system.levels), tuple(system.may_lose)
    if not levels.keys() >= set(may_lose):
        allowed = f"some of {', '.join(levels)}"
        raise PlanError(f"--system: its may_lose is {system.may_lose!r}; allowed: {allowed}")
    if not isinstance(system.expected_exits, Mapping):
        allowed = 'the fault for each text, as in {"checksum mismatch": "files"}'
        raise PlanError(f"--system: its expected_exits is {system.expected_exits!r}; allowed: {allowed}")
    if not isinstance(system.disk_size_mib, int) or system.disk_size_mib < DISK_MIB_MIN:
        allowed = f"a whole number from {DISK_MIB_MIN}"
        raise PlanError(f"--system: its disk_size_mib is {system.disk_size_mib!r}; allowed: {allowed}")
    described: dict[str, Any] = {
        "promises": levels,
        "operations": operations,
        "may_lose": may_lose,
        **isolation,
    }
    if (shards := system.interleaved_shards) != 1:
        if not isinstance(shards, int) or shards < 1:
            raise PlanError(f"--system: its interleaved_shards is {shards!r}; allowed: a whole number from 1")
        described["interleaved_shards"] = shards
    if system.expected_exits:
        described["expected_exits"] = dict(system.expected_exits)
    if system.bug_patterns:
        described["bug_patterns"] = _checked_patterns(system.bug_patterns)
    offers = tuple(system.traits.offers)
    if getattr(client, COPIES, Client.copies) is not Client.copies:
        offers += (COPIES,)
    if has_commands:
        offers += (DUMPS,)
        if not is_only_for_commands:
            described["operations"] = tuple(dict.fromkeys([*operations, *METHODS]))
        described["may_differ"] = exemptions(system.may_differ)
    if _promises_repair(system):
        offers += (REPAIR,)
    return described | {"offers": offers, "every_node_serves": system.every_node_serves}


def failover_of(system: Database) -> tuple[bool, float]:
    """Whether it has a failover, and the limit for that. Raises `PlanError`."""
    has_failover, limit_s = system.has_failover, system.failover_limit_s
    if not isinstance(has_failover, bool):
        raise PlanError(f"--system: its has_failover is {has_failover!r}; allowed: True or False")
    if type(limit_s) not in (int, float) or not limit_s >= 0:
        raise PlanError(f"--system: its failover_limit_s is {limit_s!r}; allowed: a number of seconds")
    if limit_s and not has_failover:
        raise PlanError("--system: it has a failover_limit_s, but has_failover is False; remove one of them")
    return has_failover, float(limit_s)


def managers_of(system: object, programs: Callable[[], Sequence[str]]) -> Sequence[str]:
    """Its `search_managers`. `programs` returns the names of its commands, if those are known yet. Raises
    `PlanError`."""
    managers: Sequence[str] = getattr(system, "search_managers", ())
    if not managers:
        return ()
    names = programs()
    if isinstance(managers, str) or (names and not set(managers) <= set(names)):
        known = f" ({', '.join(names)})" if names else ""
        raise PlanError(
            f"--system: its search_managers is {managers!r}; allowed: a list of its commands{known}"
        )
    return list(managers)


def coordinator_ports_of(system: object) -> tuple[int, ...]:
    """Raises `PlanError`."""
    ports = getattr(system, "coordinator_ports", ())
    if not isinstance(ports, list | tuple) or not all(
        type(port) is int and 0 < port < 2**16 for port in ports
    ):
        raise PlanError(
            f"--system: its coordinator_ports is {ports!r}; allowed: a list of ports, such as [2379, 2380]"
        )
    return tuple(ports)


def switchover_of(system: object, own_faults: Sequence[OwnFault]) -> str:
    """The name of its `switchover_fault`, or an empty text if it has none, or if a subclass has removed that
    method. Raises `PlanError`."""
    declared = getattr(system, "switchover_fault", "")
    for fault in own_faults:
        if declared in (fault.name, fault.method):
            return fault.name
    if declared == "" or (
        isinstance(declared, str) and not getattr(system, declared.replace("-", "_"), True)
    ):
        return ""
    known = f" ({', '.join(fault.name for fault in own_faults)})" if own_faults else ""
    raise PlanError(
        f"--system: its switchover_fault is {declared!r}; allowed: the name of one of its methods that are "
        f"marked with @fault{known}"
    )


def _checked_patterns(patterns: object) -> tuple[str, ...]:
    if not isinstance(patterns, list | tuple) or not all(isinstance(text, str) for text in patterns):
        allowed = 'a list of regular expressions as strings, such as ["INVARIANT BROKEN: "]'
        raise PlanError(f"--system: its bug_patterns is {patterns!r}; allowed: {allowed}")
    for text in patterns:
        try:
            problem = "matches even an empty line" if re.search(text, "") else ""
        except re.error as error:
            problem = f"is no regular expression ({error})"
        if problem:
            raise PlanError(
                f"--system: its bug_patterns has {text!r}, which {problem}; use re.escape for plain text"
            )
    return tuple(patterns)


def default_options(system: Any) -> dict[str, Any]:
    """The system's own defaults of options of `harness run`, also for its class."""
    if not issubclass(system if isinstance(system, type) else type(system), Database):
        return {"cluster": "netns"}
    level = next(iter(system.levels), None)
    return {"cluster": "local", **({} if level is None else {"level": level}), **system.run}


def settings_of(kind: Callable[..., Any]) -> dict[str, Any]:
    """The settings of a class with their defaults; `inspect.Parameter.empty` if one must be given."""
    named = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
    parameters = inspect.signature(kind).parameters.values()
    return {parameter.name: parameter.default for parameter in parameters if parameter.kind in named}


def search_settings(system: object) -> dict[str, Sequence[Option]]:
    """The values that a search may choose for each setting. Raises `PlanError`.

    A subclass inherits the attribute, but may have a constructor without these settings. It has then decided
    them itself."""
    declared: Mapping[str, Sequence[Option]] = getattr(system, "search_settings", {})
    kind = type(system)
    known = settings_of(kind)
    owner = next((each for each in kind.__mro__ if "search_settings" in vars(each)), kind)
    for name, values in declared.items():
        if name not in settings_of(owner):
            raise PlanError(f"--system: its search_settings has {name!r}, so its constructor must take that")
        if isinstance(values, str) or not isinstance(values, Sequence) or not values:
            raise PlanError(
                f"--system: its search_settings has {values!r} for {name}; allowed: a list of values"
            )
        for value in values if name in known else ():
            _arguments(kind.__name__, kind, [as_setting(name, value)])
    return {name: values for name, values in declared.items() if name in known}


def search_timeouts(system: object, attribute: str = "search_timeouts") -> dict[str, Option]:
    """The values that short rounds give to these settings, and to `op-timeout`, or those of another
    `attribute` of that kind. Raises `PlanError`. As with `search_settings`, a subclass without such a setting
    has decided it itself."""
    declared, kind = getattr(system, attribute, {}), type(system)
    if not isinstance(declared, Mapping):
        allowed = 'a value for each setting, as in {"election_ms": 400}'
        raise PlanError(f"--system: its {attribute} is {declared!r}; allowed: {allowed}")
    owner = next((each for each in kind.__mro__ if attribute in vars(each)), kind)
    for name in declared:
        if name not in (*settings_of(owner), OP_TIMEOUT):
            raise PlanError(f"--system: its {attribute} has {name!r}, so its constructor must take that")
    if not declared.keys() <= {*settings_of(kind), OP_TIMEOUT}:
        return {}
    return dict(declared)


def checked_files(system: object, own_faults: Sequence[str]) -> Mapping[str, str | float]:
    """Raises `PlanError`."""
    declared = getattr(system, "checked_files", {})
    if not isinstance(declared, Mapping) or not all(
        re.fullmatch(r"[^\s@,{}]+", str(key)) for key in declared
    ):
        allowed = 'shell patterns without spaces, commas, braces or @ as keys, as in {"*.wal": ""}'
        raise PlanError(f"--system: its checked_files is {declared!r}; allowed: {allowed}")
    writers = ("", "restart:graceful", *own_faults)
    for pattern, writer in declared.items():
        if writer not in writers and not (isinstance(writer, int | float) and writer > 0):
            allowed = f"a number of seconds, {', '.join(map(repr, writers))}"
            raise PlanError(f"--system: its checked_files has {writer!r} for {pattern}; allowed: {allowed}")
    return declared


def _promises_repair(system: Database) -> bool:
    promised = system.survives if isinstance(system.survives, Mapping) else {}
    return any(promise for fault, promise in promised.items() if fault.partition(":")[0] == "files")


def as_setting(name: str, value: Option) -> str:
    """The text for `--set`."""
    return f"{name}={str(value).lower() if isinstance(value, bool) else value}"


def cannot_create(name: str, error: BaseException) -> PlanError:
    return PlanError(f"--system: {name} cannot be created: {describe(error)}")


def describe(error: BaseException) -> str:
    """The exception with its message, and its place if that is in a user's file."""
    return f"{' '.join(f'{type(error).__name__}: {error}'.split())}{place(error) or ''}"


def _import(name: str) -> tuple[ModuleType, tuple[str, ...]]:
    """The module, and the names of missing modules that it imports."""
    absent: dict[str, ModuleType] = {}
    try:
        while True:
            try:
                return importlib.import_module(name), tuple(absent)
            except ModuleNotFoundError as error:
                missing = error.name or name
                if missing in absent or f"{name}.".startswith(f"{missing}."):
                    raise
                absent[missing] = sys.modules[missing] = _AbsentModule(missing)
    finally:
        for missing in absent:
            del sys.modules[missing]
        if absent:
            sys.modules.pop(name, None)  # it is read again when they are installed


def _only_database(module: ModuleType, name: str) -> type[Database]:
    """The public `Database` of a module; of several the one that is called like it."""
    kinds = [
        kind
        for kind in vars(module).values()
        if isinstance(kind, type) and issubclass(kind, Database) and kind.__module__ == module.__name__
    ]
    kinds = [kind for kind in kinds if not kind.__name__.startswith("_")]
    called = [kind for kind in kinds if kind.__name__.lower() == name.replace("-", "")]
    if len(called or kinds) != 1:
        choices = " or ".join([f"{module.__name__}:{kind.__name__}" for kind in kinds]) or "another module"
        raise PlanError(f"--system {name} has {len(kinds)} databases; choose {choices}")
    return (called or kinds)[0]


def _arguments(name: str, kind: Callable[..., Any], settings: Sequence[str]) -> dict[str, Any]:
    """The settings as arguments of the constructor, of the annotated type or that of the default."""
    defaults = settings_of(kind)
    try:
        hints = get_type_hints(kind.__init__)
    except Exception:  # a name that exists only for type checkers
        hints = {}
    found = {}
    for setting in settings:
        option, _, value = setting.partition("=")
        if option not in defaults:
            allowed = f"{name} has {', '.join(defaults)}" if defaults else f"{name} has no settings"
            raise PlanError(f"--set: there is no setting {option!r}; {allowed}")
        if value == MASK or f":{MASK}@" in value:
            raise PlanError(
                f"--set: a report has masked {option} as {value}; put the real value in its place"
            )
        hint = hints.get(option, type(defaults[option]))
        try:
            found[option] = msgspec.convert(value, hint, strict=False)
        except msgspec.ValidationError:
            raise PlanError(f"--set: {option} is {value!r}; allowed: {_allowed(hint)}") from None
    return found


def _allowed(hint: Any) -> str:
    if get_origin(hint) is Literal:
        return " or ".join(map(str, get_args(hint)))
    return _KINDS.get(hint, str(hint))
