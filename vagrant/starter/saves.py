"""The files in which stopped machines are kept for later labs."""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from .libvirt import STATE
from .settings import CHECKOUT
from .steps import StepFailed, Steps

_INGREDIENTS: Final = ("*.sh", "starter/*.py", "Vagrantfile", "packages.txt", "store.tar.gz")
_CHECKPOINTS: Final = ("--checkpoint=10000", "--checkpoint-action=echo")
"""Makes tar print a line for every 100 MB, which counts as progress."""


class Save:
    """The file for this lab's machines. Its name depends on everything that they are made of."""

    def __init__(self, steps: Steps) -> None:
        settings = steps.settings
        self._steps = steps
        self._prefix = f"saved-{len(settings.machines)}-"
        steps.begin("looking for saved machines")
        facts = (
            str(CHECKOUT),
            settings.memory_mib,
            Path("/dev/kvm").exists(),
            re.findall("^flags.*", Path("/proc/cpuinfo").read_text(), re.MULTILINE)[:1],
            steps.run("qemu-system-x86_64", "--version"),
            steps.run("libvirtd", "--version"),
        )
        digest = hashlib.sha256(repr(facts).encode())
        for path in (settings.box, *(path for name in _INGREDIENTS for path in sorted(CHECKOUT.glob(name)))):
            with path.open("rb") as file:
                digest.update(hashlib.file_digest(file, "sha256").digest())
        self.path = settings.box.with_name(f"{self._prefix}{digest.hexdigest()[:16]}.tar")
        self._part = settings.box.with_name("saved.part")

    def unpack(self) -> None:
        self._steps.begin("unpacking the saved machines")
        self._tar("--extract", "--file", self.path, "--directory", "/")

    def delete(self) -> None:
        with suppress(OSError):
            self.path.unlink()

    @contextmanager
    def turn(self) -> Iterator[bool]:
        """Whether this lab may write. It may not if another one is writing, or if the cache is read-only."""
        directory = os.open(self.path.parent, os.O_RDONLY)
        try:
            try:
                fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._part.touch()
            except OSError as error:
                reason = "another lab is saving its own" if isinstance(error, BlockingIOError) else error
                self._steps.progress.log(f"the machines are not saved: {reason}")
                yield False
                return
            try:
                yield True
            finally:
                with suppress(OSError):
                    self._part.unlink()
        finally:
            os.close(directory)

    def pack(self) -> None:
        """Writes the stopped machines to a file that no other lab uses until `publish` is called."""
        self._steps.begin("writing the saved machines to the cache")
        for outdated in self.path.parent.glob(f"{self._prefix}*"):
            outdated.unlink(missing_ok=True)
        directories = [directory.relative_to("/") for directory in STATE]
        try:
            self._tar("--create", "--file", self._part, "--exclude=box.img", "--directory=/", *directories)
        except StepFailed:
            self._part.unlink()  # at once, because it may have filled the disk
            raise

    def publish(self) -> None:
        self._part.replace(self.path)

    def _tar(self, *arguments: str | Path) -> None:
        steps = self._steps
        steps.run("tar", *_CHECKPOINTS, *arguments, on_line=lambda line: steps.extend())
