"""Starting another program: `subprocess`, the `spawn` of `multiprocessing`, `posix_spawn`, `system` and
`exec`.

The fork server starts the new program, as it starts those of a node, so that it need not import its libraries
again. The caller sends along what a real `exec` would keep: descriptors, ignored signals and the umask. For
a program that is not in Python, it starts `native/stand_in.py`.
"""

from __future__ import annotations

import _posixsubprocess
import errno
import fcntl
import os
import shutil
import signal
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import Any, NoReturn

from stormcellar.harness.simulator.inside import children, program, replicas, semaphores, sockets
from stormcellar.harness.simulator.inside.boundary import by_caller, is_asking, refuse
from stormcellar.harness.simulator.inside.kernel import error, kernel, real_exit
from stormcellar.harness.simulator.inside.polling import FIRST_FD, STANDARD, Pollable, open_files
from stormcellar.harness.simulator.protocol import actions
from stormcellar.harness.simulator.protocol.order import STAND_IN, Inheritance

_real_fork_exec, real_spawn = _posixsubprocess.fork_exec, os.posix_spawn
_real_close, _real_dup2, _real_fcntl = os.close, os.dup2, fcntl.fcntl

Descriptors = dict[int, int]
"""Maps each descriptor of the new program to the descriptor of this process that it copies."""
redirected: Descriptors = {}
"""The standard descriptors that the next `exec` replaces."""


def _arguments(path: Any, argv: Sequence[Any], env: Mapping[str, str], cwd: str) -> list[str]:
    """The arguments of the interpreter. Raises the error of execve(2)."""
    file = os.path.join(cwd, os.fsdecode(path))
    if any("\0" in os.fsdecode(text) for text in (file, *argv, *env, *env.values())):
        raise ValueError("embedded null byte")
    if any(not name or "=" in name for name in env):
        raise ValueError("illegal environment variable name")
    if not os.path.exists(file):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), os.fsdecode(path))
    if os.path.isdir(file) or not os.access(file, os.X_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), os.fsdecode(path))
    words = [os.fsdecode(word) for word in argv]
    if found := program.split([file, *words[1:]]):
        interpreter = shutil.which(found[0], path=env.get("PATH")) or found[0]
        if _installation(interpreter) == _installation(sys.executable):
            return found[1]
    with suppress(PermissionError), open(file, "rb") as content:
        if not content.read(4).startswith((b"#!", b"\x7fELF")):
            raise OSError(errno.ENOEXEC, os.strerror(errno.ENOEXEC), os.fsdecode(path))
    return [*STAND_IN, by_caller(f"starts {os.path.basename(file)}"), file, *words]


def _installation(interpreter: str) -> tuple[str, str]:
    """The folder tells virtual environments apart, whose interpreters are links to the same file."""
    return os.path.realpath(os.path.dirname(interpreter)), os.path.realpath(interpreter)


def _inheritable() -> Descriptors:
    """The descriptors that stay open in an `exec`."""
    found = {}
    for fd in sorted({*map(int, os.listdir("/proc/self/fd")), *open_files}):
        with suppress(OSError):  # the descriptor of the listing itself
            if os.get_inheritable(fd):
                found[fd] = fd
    return found


def _order(
    pid: int,
    arguments: list[str],
    env: Mapping[str, str],
    cwd: str,
    descriptors: Descriptors,
    umask: int = -1,
) -> tuple[actions.Exec, list[int]]:
    """What the fork server needs to start the program, and the real descriptors that go with it."""
    descriptors = descriptors | {semaphore.fd: semaphore.fd for semaphore in semaphores.named()}
    files = {fd: open_files.get(own) for fd, own in descriptors.items()}
    simulated = {fd: file for fd, file in files.items() if isinstance(file, replicas.Shareable)}
    real = {fd: own for fd, own in descriptors.items() if fd not in simulated}
    replicas.share(list(simulated.values()), pid)
    if umask < 0:
        os.umask(umask := os.umask(0))
    inherited = Inheritance(
        simulated={fd: replicas.export(file) for fd, file in simulated.items()},
        real=list(real),
        next_fd=Pollable.next_fd,
        ignored=[int(each) for each in signal.valid_signals() if signal.getsignal(each) == signal.SIG_IGN],
        umask=umask,
        relatives=children.relatives() if pid == kernel.pid else (kernel.pid, {}),
    )
    return actions.Exec(arguments, dict(env), cwd, tuple(inherited)), list(real.values())


def _spawn(
    path: Any,
    argv: Sequence[Any],
    env: Mapping[Any, Any] | None,
    descriptors: Descriptors,
    *,
    cwd: Any = None,
    has_session: bool = False,
    group: int = -1,
    umask: int = -1,
    passed: Iterable[int] = (),
) -> int:
    """`group` is the process group: 0 for a new one, and -1 for the caller's. `passed` are the descriptors
    that the caller has named for the program, beside the standard ones."""
    if kernel.link is None:
        refuse("starts another program")
    folder = os.path.abspath(os.fsdecode(cwd or "."))
    if not os.path.isdir(folder):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), os.fsdecode(cwd))
    variables = _decoded(env)
    arguments = _arguments(path, argv, variables, folder)
    if arguments[: len(STAND_IN)] == STAND_IN and any(fd in open_files for fd in passed):
        refuse(f"passes a further pipe or a socket to {os.path.basename(os.fsdecode(path))}")
    for fd in descriptors.values():
        os.fstat(fd)  # raises for a bad descriptor
    pid: int = kernel.call(actions.NewPid)[0]
    kernel.is_inside = True
    order, fds = _order(pid, arguments, variables, folder, descriptors, umask)
    children.add(pid)
    kernel.call(actions.Spawn, pid, has_session, group, *order, fds=fds)
    return pid


def _decoded(env: Mapping[Any, Any] | None) -> dict[str, str]:
    pairs = (os.environ if env is None else env).items()
    return {os.fsdecode(name): os.fsdecode(value) for name, value in pairs}


def _fork_exec(*values: Any) -> int:
    """Replaces `_posixsubprocess.fork_exec`."""
    if is_asking():
        children.real_children.add(pid := _real_fork_exec(*values))
        return pid
    argv, paths, closes, kept, cwd, env, stdin, _, _, stdout, _, stderr, _, errors, *rest = values
    _, has_session, group, gid, groups, uid, umask, before_exec, *_ = rest
    if before_exec is not None:
        refuse("starts a program with a `preexec_fn`")
    if (gid, groups, uid) != (None, None, None):
        refuse("starts a program as another user")
    descriptors = {fd: fd for fd in _inheritable() if fd in STANDARD or not closes}
    descriptors |= {fd: fd for fd in kept if fd != errors}
    descriptors |= {fd: own for fd, own in zip(STANDARD, (stdin, stdout, stderr), strict=True) if own != -1}
    folder = os.fsencode(cwd or ".")
    path = next((path for path in paths if os.path.isfile(os.path.join(folder, os.fsencode(path)))), None)
    if path is None and len(paths) > 1:  # it is in none of the folders of PATH
        raise FileNotFoundError(
            errno.ENOENT, os.strerror(errno.ENOENT), os.fsdecode(os.path.basename(paths[0]))
        )
    variables = None if env is None else dict(entry.split(b"=", 1) for entry in env)
    return _spawn(
        path or paths[0],
        argv,
        variables,
        descriptors,
        cwd=cwd,
        has_session=has_session,
        group=group,
        umask=umask,
        passed=[fd for fd in kept if fd != errors and fd not in STANDARD],
    )


def _posix_spawn(
    path: Any,
    argv: Sequence[Any],
    env: Mapping[Any, Any] | None,
    /,
    *,
    file_actions: Iterable[Sequence[Any]] | None = None,
    setpgroup: int | None = None,
    setsid: bool = False,
    **more: Any,
) -> int:
    if is_asking():
        children.real_children.add(pid := real_spawn(path, argv, env, file_actions=file_actions, **more))  # type: ignore[arg-type]
        return pid
    # `subprocess` restores the signals that Python ignores, and the new Python ignores them again.
    if set(more.pop("setsigdef", ())) - {signal.SIGPIPE, signal.SIGXFSZ} or any(more.values()):
        refuse("starts a program with signals, ids or a scheduler of its own")
    descriptors, opened = _inheritable(), []
    try:
        for action, fd, *values in file_actions or ():
            if action == os.POSIX_SPAWN_OPEN:
                opened.append(os.open(*values))
                descriptors[fd] = opened[-1]
            elif action == os.POSIX_SPAWN_DUP2:
                descriptors[values[0]] = descriptors.get(fd, fd)
            elif action == os.POSIX_SPAWN_CLOSE:
                descriptors.pop(fd, None)
            else:  # POSIX_SPAWN_CLOSEFROM
                descriptors = {new: own for new, own in descriptors.items() if new < fd}
        group = -1 if setpgroup is None else setpgroup
        return _spawn(path, argv, env, descriptors, has_session=setsid, group=group)
    finally:
        for fd in opened:
            os.close(fd)


def _posix_spawnp(path: Any, *values: Any, **named: Any) -> int:
    return _posix_spawn(shutil.which(path) or path, *values, **named)


def _system(command: Any) -> int:
    return children.waitpid(_spawn("/bin/sh", ["sh", "-c", command], None, _inheritable()), 0)[1]


def _execve(path: Any, argv: Sequence[Any], env: Mapping[Any, Any] | None = None) -> NoReturn:
    """The new program keeps the id, the parent and the children of this process."""
    if kernel.link is None or isinstance(path, int):
        refuse("starts another program")
    if not argv:
        raise error(errno.EINVAL)
    variables = _decoded(env)
    if is_asking():  # through gevent's `subprocess`, which has forked for it
        status = children.real_waitpid(real_spawn(path, list(argv), variables), 0)[1]
        os._exit(os.waitstatus_to_exitcode(status))
    arguments, descriptors = _arguments(path, argv, variables, os.getcwd()), _inheritable() | redirected
    kernel.is_inside = kernel.has_relatives = True
    kept = [open_files.get(own) for own in descriptors.values()]
    for file in replicas.inheritance():
        if file not in kept and not isinstance(file, semaphores.Semaphore):
            file.references = 1
            sockets.Socket(fileno=file.fd).close()  # gevent's `os.close` would put it off
    order, fds = _order(kernel.pid, arguments, variables, os.getcwd(), descriptors)
    kernel.publish()
    kernel.act(actions.Exec, *order)
    kernel.flush(fds)
    real_exit(0)


def inherit(inherited: Inheritance, fds: list[int]) -> None:
    """Gives a new program what `_order` has described. `fds` are the real descriptors, as they arrived."""
    kernel.has_relatives = True
    above = max([*inherited.real, *STANDARD]) + 1
    copies = [_real_fcntl(fd, fcntl.F_DUPFD_CLOEXEC, above) for fd in fds]
    for fd in fds:
        _real_close(fd)
    for fd, copy in zip(inherited.real, copies, strict=True):
        _real_dup2(copy, fd)
        _real_close(copy)
    Pollable.next_fd = max(inherited.next_fd, FIRST_FD)
    for fd, exported in inherited.simulated.items():
        replicas.adopt(exported, fd)
    for number in inherited.ignored:
        signal.signal(number, signal.SIG_IGN)
    os.umask(inherited.umask)
    children.begin(*inherited.relatives)
    sockets.number_apart(kernel.pid, inherited.next_fd)


def _as_spawn(name: str) -> Any:
    """The attributes of `multiprocessing.popen_forkserver`. That start method, the default since Python 3.14,
    passes descriptors through a socket, which is not simulated. `spawn` gives its children the same state."""
    if name != "Popen":
        raise AttributeError(name)
    return import_module("multiprocessing.popen_spawn_posix").Popen


def install() -> None:
    """Replaces the ways to start a program. Call it before `subprocess` is imported."""
    _posixsubprocess.fork_exec = _fork_exec
    os.posix_spawn, os.posix_spawnp = _posix_spawn, _posix_spawnp
    os.system = _system
    os.execv = os.execve = _execve
    module = sys.modules["multiprocessing.popen_forkserver"] = ModuleType("multiprocessing.popen_forkserver")
    vars(module)["__getattr__"] = _as_spawn
