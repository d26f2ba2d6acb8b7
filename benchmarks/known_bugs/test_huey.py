"""huey's task locks in its file storage, shared by threads."""

import time

from huey import FileHuey
from huey.exceptions import TaskLockedException

from stormcellar import Refused, Scenario, operation


class Locks(Scenario):
    def __init__(self, data):
        self.huey, self.inside = FileHuey(path=data, use_thread_lock=True), []
        self.lock = self.huey.lock_task("report")
        self.huey.flush_locks()  # as a consumer does with --flush-locks

    @operation(reads=True)
    def run_task(self, id):
        try:
            with self.lock:
                self.inside.append(id)
                time.sleep(0.01)
                inside = list(self.inside)
                self.inside.remove(id)
        except TaskLockedException:
            raise Refused("locked") from None
        assert inside == [id]


def test_task_lock_is_exclusive(chaos_run):
    chaos_run(Locks)
