"""The process table of a simulated program: parents, groups and sessions, and whom a signal reaches."""

from __future__ import annotations

import errno

from stormcellar.harness.simulator.inside.kernel import error
from stormcellar.harness.simulator.programs.member import Member
from stormcellar.harness.simulator.protocol import events


class Relatives(dict[int, Member]):
    """The processes by id. One that has exited stays until its parent has waited for it.

    The methods with the names of system calls get the calling process first, and raise the call's errors."""

    def running(self) -> list[Member]:
        return [member for member in self.values() if member.is_running]

    def add_child(self, parent: Member, child: Member) -> None:
        child.parent, child.group, child.session = parent, parent.group, parent.session
        self[child.pid] = child

    def bury(self, member: Member, status: int) -> None:
        """Tells the relatives of a process that it has exited."""
        for other in list(self.values()):
            other.inbox.append(events.Exited(member.pid))
            if other.watched:  # it may wait for the end of a pipe that the dead process held
                other.wake_at(0)
            if other.parent is member:
                other.parent = None
                other.post(events.Orphaned())
                if not other.is_running:
                    del self[other.pid]
        if member.parent is None:
            self.pop(member.pid, None)
        else:
            member.parent.post(events.ChildExited(member.pid, status))

    def reached_by(self, caller: Member, pid: int) -> list[Member]:
        """The processes that the first argument of kill(2) means."""
        if pid > 0:
            found = [self._find(caller, pid)]
        elif pid == -1:
            found = [member for member in self.values() if member is not caller]
        else:
            found = [member for member in self.values() if member.group == (-pid or caller.group)]
        if not found:
            raise error(errno.ESRCH)
        return found

    def getpgid(self, caller: Member, pid: int) -> int:
        return self._find(caller, pid).group

    def getsid(self, caller: Member, pid: int) -> int:
        return self._find(caller, pid).session

    def setpgid(self, caller: Member, pid: int, group: int) -> None:
        member = self._find(caller, pid)
        if group < 0:
            raise error(errno.EINVAL)
        if caller not in (member, member.parent):
            raise error(errno.ESRCH)
        groups = {other.group for other in self.values() if other.session == caller.session}
        is_leader = member.session == member.pid and member.parent is not None
        if is_leader or member.session != caller.session or group not in (0, member.pid, *groups):
            raise error(errno.EPERM)
        member.group = group or member.pid

    def setsid(self, caller: Member) -> None:
        if any(member.group == caller.pid for member in self.values()):
            raise error(errno.EPERM)
        caller.group = caller.session = caller.pid

    def _find(self, caller: Member, pid: int) -> Member:
        if pid and pid not in self:
            raise error(errno.ESRCH)
        return self[pid] if pid else caller
