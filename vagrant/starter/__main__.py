"""Continues saved machines or makes new ones, and leaves them running. The argument is the box's file.

Saving machines is only an optimization, so whatever goes wrong with it, the lab falls back on new ones.
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path

from . import machines
from .libvirt import Libvirt
from .saves import Save
from .settings import LOGS, InvalidSetting, read_settings
from .steps import Progress, StepFailed, Steps


def start(steps: Steps) -> None:
    """Raises `StepFailed` and `OSError`."""
    libvirt = Libvirt(steps)
    save = Save(steps)
    if save.path.exists():
        try:
            libvirt.reset()
            save.unpack()
            libvirt.start()
            machines.continue_all(steps)
            return
        except (StepFailed, OSError) as error:
            _give_up_saved(steps, error)
            save.delete()
    _make_new(steps, libvirt)
    with save.turn() as may_save:
        try:
            if may_save:
                _save_and_continue(steps, save)
            return
        except (StepFailed, OSError) as error:
            _give_up_saved(steps, error)
    _make_new(steps, libvirt)


def _make_new(steps: Steps, libvirt: Libvirt) -> None:
    libvirt.reset()
    libvirt.start()
    machines.make_all(steps)


def _save_and_continue(steps: Steps, save: Save) -> None:
    """A save is kept only after its machines have continued once. A full disk only costs the save."""
    machines.stop_all(steps)
    try:
        save.pack()
    except (StepFailed, OSError) as error:
        steps.progress.log(f"the machines are not saved: {error}")
        machines.continue_all(steps)
    else:
        machines.continue_all(steps)
        save.publish()


def _give_up_saved(steps: Steps, error: Exception) -> None:
    steps.progress.log(f"making new machines, because the saved ones did not continue: {error}")
    steps.progress.remark = "the saved machines did not continue"


def main(box: str) -> int:
    if not LOGS.is_dir():  # outside a lab, our mounts would hide this computer's own libvirt
        sys.exit("this program works only inside a lab: run vagrant/lab.sh")
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # nothing needs undoing, because the namespaces end
    progress = Progress(())
    try:
        settings = read_settings(Path(box))
        progress = Progress(settings.machines)
        start(Steps(settings, progress))
        machines.write_host_files(settings.machines)
    except (InvalidSetting, StepFailed, OSError) as error:
        progress.fail(str(error))
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
