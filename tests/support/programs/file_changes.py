"""Random changes of the files in the working directory, which print what a program can see of them."""

import ctypes
import errno
import os
import random
import shutil
import stat
import sys
from pathlib import Path

NAMES = ("a", "b", "d", "d/a", "d/e", "d/e/a", "link", "to-d", "to-d/a", "d/../b", "new", "new/a")


def fill(project):
    """Makes the files that are there before the run."""
    (project / "d/e").mkdir(parents=True)
    for name in ("a", "b", "d/a", "d/e/a"):
        (project / name).write_text(f"original {name}")
    (project / "link").symlink_to("a")
    (project / "to-d").symlink_to("d")


def state(folder):
    """The names below a folder, with the contents of files and the targets of links."""
    found = {}
    for entry in sorted(os.scandir(folder), key=lambda entry: entry.name):
        if entry.is_symlink():
            found[entry.name] = "->", os.readlink(entry.path)
        elif entry.is_dir():
            found[entry.name] = state(entry.path)
        else:
            found[entry.name] = (
                stat.S_IMODE(os.stat(entry.path).st_mode),
                Path(entry.path).read_bytes()[-40:].strip(b"\0"),
            )
    return found


def write(name, mode):
    with open(name, mode) as file:
        file.write(mode)


def write_in_c(name):
    libc = ctypes.CDLL(None, use_errno=True)
    libc.fopen.restype = ctypes.c_void_p
    if not (file := ctypes.c_void_p(libc.fopen(name.encode(), b"a"))):
        raise OSError(ctypes.get_errno(), name)
    libc.fputs(b"in C", file)
    libc.fclose(file)


def chmod_open(name):
    with open(name) as file:
        os.fchmod(file.fileno(), 0o640)


def read_while_appending(name):
    with open(name) as reader:
        write(name, "a")
        return reader.read()


def rename(name, other):
    if not os.path.isdir(name) or os.path.exists(f"{name}/made"):  # the user's own directories cannot move
        os.rename(name, other)


def mkdir(name):
    os.mkdir(name)
    write(f"{name}/made", "w")


def enter(name):
    before = os.getcwd()
    os.chdir(name)
    try:
        write("entered", "a")
        return os.path.relpath(os.getcwd(), before), sorted(os.listdir())
    finally:
        os.chdir(before)


CHANGES = {
    "write": lambda name, _: write(name, "w"),
    "append": lambda name, _: write(name, "a"),
    "create": lambda name, _: write(name, "x"),
    "update": lambda name, _: write(name, "r+"),
    "fopen": lambda name, _: write_in_c(name),
    "truncate": lambda name, _: os.truncate(name, 3),
    "chmod": lambda name, _: os.path.isfile(name) and os.chmod(name, 0o600),
    "fchmod": lambda name, _: chmod_open(name),
    "touch": lambda name, _: os.utime(name),
    "read": lambda name, _: read_while_appending(name),
    "unlink": lambda name, _: os.unlink(name),
    "rmdir": lambda name, _: os.rmdir(name),
    "rmtree": lambda name, _: shutil.rmtree(name),
    "mkdir": lambda name, _: mkdir(name),
    "enter": lambda name, _: enter(name),
    "rename": rename,
    "link": lambda name, other: os.link(name, other, follow_symlinks=False),
    "symlink": lambda name, other: os.symlink(name.replace("../", ""), other),
}


def main(seed):
    rng = random.Random(seed)
    for _ in range(40):
        change, names = rng.choice(list(CHANGES)), rng.choices(NAMES, k=2)
        try:
            result = CHANGES[change](*names)
        except OSError as error:  # if a rename has two faults, either may be reported
            result = "failed" if change == "rename" else errno.errorcode.get(error.errno)
        print(change, names, result, state("."))


if __name__ == "__main__":
    main(int(sys.argv[1]))
