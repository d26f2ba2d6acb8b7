"""The scheduler of procedures: carries out their effects and resumes them.

A procedure runs and waits in turn, until it returns. `_advance` runs it up to an effect that takes time, and
`_resume` ends the wait. The fields of its `Task` show what it waits for:

    effect    waits for                     until                                     field
    Ask       answers to a new question     each group has enough, or cannot get them `collects`
    Linger    the other answers to it       all have come, or its time is up          `collects`, `lingers`
    KeyLock   a lock                        the procedures before it have released it `lock`
    Sleep     nothing                       its time is up                            `wait_timer`
    Await     a value                       it has come, or its time is up            `wait_timer`
    All       other procedures              all have returned                         `children`

At the deadline any wait ends with the results so far. Later questions, pauses and locks return at once, so
the procedure soon returns, too.

A question stays open after its wait, so that later answers are there for `Linger`. It ends with the next
question or the procedure. For example, a write to three replicas needs two of them:

    yields Ask       question.silent = [n1, n2, n3], collects
    n1 answers       question.silent = [n2, n3]
    n2 answers       question.silent = [n3]; the procedure is resumed with both answers
    yields Respond   client = None
    yields Linger    collects, lingers
    n3 answers       question.silent = []; it is resumed with this answer
    returns          question = None; `then` takes the result
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

from stormcellar.store.core.admission import READS, no_room
from stormcellar.store.core.component import NEVER, NodeContext
from stormcellar.store.core.journal import SMALL_BYTES, size_of
from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import (
    AGAIN,
    ANSWERED_BY,
    Accepted,
    Answer,
    BallotRefused,
    Response,
    Session,
    Stale,
    Stored,
    Unable,
    Watch,
)
from stormcellar.store.core.pages import allowance_nanos
from stormcellar.store.core.procedure import All, Ask, Await, KeyLock, Linger, ProcedureEffect, Respond, Sleep
from stormcellar.store.core.questions import LARGE_ANSWER_BYTES, LARGE_PATIENCE_NANOS, OpenQuestion

DECLINED_WAIT_NANOS: Final = 20_000_000
"""How long a procedure waits for other answers after a replica has found the question outdated."""
SEARCH_NANOS: Final = 10_000_000
"""The shortest time between two searches for questions that are due again."""

CONFIRMATIONS: Final = frozenset({Accepted, Stored})
"""Answers without content."""
OUTDATED: Final = frozenset({BallotRefused, Session, Stale})
"""Refusals that other replicas are likely to repeat."""
DECLINES: Final = OUTDATED | {Unable}

T = TypeVar("T")


@dataclass(slots=True, eq=False)
class Task:
    """A procedure in progress, as the module describes. `then` takes its result; it must not refer to the
    task itself, as reference cycles are left to the garbage collector. `client` None: it serves none, or has
    responded."""

    procedure: Generator[Any, Any, Any]
    deadline: int
    then: Callable[[Task, Any], None]
    client: int | None
    read_id: int | None = None
    """The id of a request that only reads: it is refused when an answer does not fit. Other
    procedures drop the answer and ask again."""
    root: Task | None = None
    """The task whose `All` has started this one, directly or not."""
    request_id: int | None = None
    """Of a task that a client has started."""
    is_watch: bool = False
    """Whether it works for a watch, and so counts towards the budget of watches."""
    request_bytes: int = 0
    bytes: int = 0
    """Memory reserved for the request and the answers to its question."""

    is_open: bool = False

    # The present wait
    deadline_timer: int = 0
    wait_timer: int = 0
    """Ends the wait before the deadline; 0: none."""
    collects: bool = False
    lingers: bool = False
    lock: str | None = None
    """The lock that it holds or awaits."""
    children: dict[int, Task] | None = None

    question: OpenQuestion | None = None
    """The latest one."""


class Tasks:
    """`respond` sends a client its response. Requests and answers take up `bytes_max` at most."""

    def __init__(
        self, node: NodeContext, respond: Callable[[int, Response], None], bytes_max: int = 256 << 20
    ) -> None:
        self._node = node
        self._send_response = respond
        self._bytes_max = bytes_max
        self._asking: dict[int, tuple[Task, OpenQuestion]] = {}
        """By the question's number."""
        self._locks: dict[str, list[Task]] = {}
        """For each lock its holder, then those that wait for it."""
        self._clients: dict[int, dict[Task, None]] = {}
        self._repeat_timer = 0
        self._repeat_at = 0
        self.open = 0
        """The number of procedures in progress, apart from those of watches."""
        self.watching = 0
        self.bytes = 0
        """Memory reserved for them."""

    @property
    def requests(self) -> int:
        """The number of clients' requests without a response."""
        return sum([len(tasks) for tasks in self._clients.values()])

    @property
    def crowded(self) -> bool:
        """Whether half of the memory is reserved; the rest is for requests already in progress."""
        return self.bytes * 2 > self._bytes_max

    def queue_length(self, lock: str) -> int:
        """The number of procedures that hold or await `lock`."""
        return len(self._locks.get(lock, ()))

    def begin(self, event: FromClient, procedure: Generator[Any, Any, Response], deadline: int) -> None:
        """Run the procedure of a client's request."""
        client, request = event.client, event.request
        kind = type(request.body)
        read_id = request.id if kind in READS else None
        task = Task(procedure, deadline, self._respond, client, read_id, None, request.id, kind is Watch)
        if event.size > SMALL_BYTES:
            task.request_bytes = task.bytes = event.size
            self.bytes += event.size
        self._clients.setdefault(client, {})[task] = None
        self._start(task)

    def run(self, procedure: Generator[Any, Any, T], deadline: int, then: Callable[[T], None]) -> None:
        """Run a background procedure."""
        self._start(Task(procedure, deadline, lambda task, result: then(result), None))

    def client_gone(self, client: int) -> None:
        """Close the procedures that serve `client`."""
        for task in self._clients.pop(client, {}):
            task.client = None
            self._close(task)

    def answered(self, peer: str, answer: Answer) -> None:
        asking = self._asking.get(answer.rid)
        if asking is None or peer not in asking[1].silent:
            return
        task, question = asking
        kind = type(answer)
        agrees = kind is question.expects
        if not agrees and kind not in DECLINES:
            return
        if kind not in CONFIRMATIONS:
            size = size_of(answer)
            if size > SMALL_BYTES and not self._reserve(task, size * len(question.by_peer)):
                if task.read_id is not None:
                    task.procedure.close()
                    self._end(task)
                    task.then(task, no_room(task.read_id))
                return
            if size > LARGE_ANSWER_BYTES:
                self._allow_for(task, question, size)
        self._node.response_times.observe(peer, self._node.now - question.asked_at)
        is_first_refusal = (
            kind in OUTDATED
            and _is_outdated(question, peer, answer)
            and not any(_is_outdated(question, *earlier) for earlier in question.answers)
        )
        question.silent.remove(peer)
        question.answers.append((peer, answer))
        if agrees:
            question.agreed.append(peer)
        if not task.collects:
            return
        if is_first_refusal and not task.lingers:
            if task.wait_timer:
                self._node.cancel(task.wait_timer)
            question.timeout_at = 0
            self._resume_after(DECLINED_WAIT_NANOS, task)
        if not question.silent if task.lingers else question.has_enough():
            self._resume(task)

    def _allow_for(self, task: Task, question: OpenQuestion, size: int) -> None:
        """Extends the question's timeout once, because the other answers will have about `size` bytes too."""
        if question.timeout_at and task.collects and not task.lingers:
            self._node.cancel(task.wait_timer)
            self._resume_after(max(question.timeout_at - self._node.now, 0) + allowance_nanos(size), task)
            question.timeout_at = 0

    def _reserve(self, task: Task, size: int) -> bool:
        """Reserve `size` bytes for the answers to the task's question; false if they do not fit. Watches
        stop well before the memory is `crowded`, which would keep out large writes."""
        more = max(task.request_bytes + size - task.bytes, 0)
        is_used_up = task.is_watch and self.bytes * 4 > self._bytes_max
        if more and (is_used_up or self.bytes + more > self._bytes_max):
            return False
        task.bytes += more
        self.bytes += more
        return True

    # Running one procedure ---------------------------------------------------------------------------

    def _start(self, task: Task) -> None:
        task.is_open = True
        if task.is_watch:
            self.watching += 1
        else:
            self.open += 1
        if task.deadline < NEVER:
            remaining = max(0, task.deadline - self._node.now)
            task.deadline_timer = self._node.after(remaining, partial(self._resume, task))
        self._advance(task, None)

    def _advance(self, task: Task, value: Any) -> None:
        """Run the procedure until it has to wait, or ends."""
        try:
            while True:
                effect = task.procedure.send(value)
                if self._node.now >= task.deadline and isinstance(effect, Ask | Sleep | Linger | KeyLock):
                    value = []
                    continue
                if type(effect) is Ask:
                    self._ask(task, effect)
                    return
                waits, value = self._carry_out(task, effect)
                if waits:
                    return
        except StopIteration as end:
            self._end(task)
            task.then(task, end.value)
        except Exception as error:
            self._crashed(task.root or task, error)

    def _crashed(self, task: Task, error: Exception) -> None:
        """A bug in the procedure of a request fails that request alone. One in a background protocol is
        raised, because the node must not go on without that protocol."""
        if task.request_id is None:
            raise error
        self._respond(task, self._node.contained(error, task.request_id))
        self._close(task)

    def _carry_out(self, task: Task, effect: ProcedureEffect) -> tuple[bool, Any]:
        """Whether the task has to wait for the result of the effect; if not, the result."""
        match effect:
            case KeyLock(name):
                return self._acquire(task, name), []
            case Sleep(nanos):
                self._resume_after(nanos, task)
                return True, None
            case Linger(nanos):
                assert task.question is not None, "there are no other answers without an earlier question"
                if not task.question.silent:
                    return False, task.question.take_answers()
                task.collects = task.lingers = True
                self._resume_after(nanos, task)
                self._repeat_by(max(task.question.repeat_at, self._node.now))
                return True, None
            case Respond(response):
                self._respond(task, response)
            case Await(begin, nanos):
                self._resume_after(nanos, task)
                wait = task.wait_timer
                begin(lambda value: self._resume(task, value) if task.wait_timer == wait else None)
                return True, None
            case All():
                return self._run_all(task, effect)
        return False, []

    def _resume_after(self, nanos: int, task: Task) -> None:
        task.wait_timer = self._node.after(nanos, lambda: self._resume(task))

    def _resume(self, task: Task, value: Any = None) -> None:
        """Continue with the results so far: they are complete, or time is up."""
        if task.children:
            return  # they have the same deadline
        if task.wait_timer:
            self._node.cancel(task.wait_timer)
            task.wait_timer = 0
        if task.lock is not None and self._locks[task.lock][0] is not task:
            self._release(task)
        answers = task.question.take_answers() if task.question is not None and task.collects else []
        task.collects = task.lingers = False
        self._advance(task, answers if value is None else value)

    def _close(self, task: Task) -> None:
        """End the procedure at its present wait."""
        if not task.is_open:
            return
        for child in (task.children or {}).values():
            self._close(child)
        task.procedure.close()
        self._end(task)

    def _end(self, task: Task) -> None:
        task.is_open = False
        if task.is_watch:
            self.watching -= 1
        else:
            self.open -= 1
        self.bytes -= task.bytes
        self._node.cancel(task.deadline_timer)
        if task.wait_timer:
            self._node.cancel(task.wait_timer)
            task.wait_timer = 0
        self._forget_question(task)
        if task.lock is not None:
            self._release(task)

    def _respond(self, task: Task, response: Response) -> None:
        """Send the client its response, unless it has one."""
        if task.client is not None:
            client, task.client = task.client, None
            open_requests = self._clients[client]
            del open_requests[task]
            if not open_requests:
                del self._clients[client]
            self._send_response(client, response)

    # Questions ---------------------------------------------------------------------------------------

    def _ask(self, task: Task, effect: Ask) -> None:
        self._forget_question(task)
        question, groups = effect.question, effect.groups
        peers = groups[0].peers
        if len(groups) > 1:
            peers = tuple(dict.fromkeys([peer for group in groups for peer in group.peers]))
        by_peer = dict.fromkeys(peers, question)
        if effect.instead:
            for peer in effect.instead.keys() & by_peer:
                by_peer[peer] = effect.instead[peer]
        now, expects = self._node.now, ANSWERED_BY[type(question)]
        patience = LARGE_PATIENCE_NANOS if task.bytes else self._node.response_times.patience(groups)
        task.question = OpenQuestion(question.rid, by_peer, expects, groups, now, now + patience, list(peers))
        task.collects = True
        self._asking[question.rid] = task, task.question
        if effect.timeout_nanos:
            task.question.timeout_at = now + effect.timeout_nanos
            self._resume_after(effect.timeout_nanos, task)
        for peer, asked in by_peer.items():
            self._node.send(peer, asked)
        if type(question) in AGAIN:
            self._repeat_by(now + patience)

    def _repeat_by(self, at: int) -> None:
        """Search for questions to repeat at that time, or before."""
        if self._repeat_timer:
            if self._repeat_at <= at:
                return
            self._node.cancel(self._repeat_timer)
        self._repeat_at = at
        self._repeat_timer = self._node.after(at - self._node.now, self._repeat)

    def _repeat(self) -> None:
        """Repeat the questions without an answer: a message may have been lost."""
        self._repeat_timer = 0
        now = self._node.now
        due = []
        for task, question in self._asking.values():
            if not task.collects:
                continue
            if question.repeat_at <= now:
                question.put_off(now, task.bytes > 0)
                self._ask_again(question)
            due.append(question.repeat_at)
        if due:
            self._repeat_by(max(min(due), now + SEARCH_NANOS))

    def _ask_again(self, question: OpenQuestion) -> None:
        """Repeats a question, unless it is so large that the last copy may still be on its way."""
        waited = self._node.now - (question.sent_at or question.asked_at)
        for peer in question.silent:
            asked = question.by_peer[peer]
            if type(asked) in AGAIN and waited >= allowance_nanos(size_of(asked)):
                question.sent_at = self._node.now
                self._node.send(peer, asked)

    def _forget_question(self, task: Task) -> None:
        if task.question is not None:
            del self._asking[task.question.rid]
            task.question = None

    # Several procedures ------------------------------------------------------------------------------

    def _acquire(self, task: Task, lock: str) -> bool:
        """Queue for `lock`; true if another procedure holds it."""
        task.lock = lock
        queue = self._locks.setdefault(lock, [])
        queue.append(task)
        return len(queue) > 1

    def _release(self, task: Task) -> None:
        """Give up the task's lock, or its place in the queue."""
        assert task.lock is not None
        queue = self._locks[task.lock]
        was_holder = queue[0] is task
        queue.remove(task)
        if not queue:
            del self._locks[task.lock]
        elif was_holder:
            self._resume_after(0, queue[0])
        task.lock = None

    def _run_all(self, task: Task, effect: All) -> tuple[bool, list[Any]]:
        results: list[Any] = [None] * len(effect.procedures)
        deadline = task.deadline
        if effect.timeout_nanos:
            deadline = min(deadline, self._node.now + effect.timeout_nanos)
        waits = False

        def done(at: int, child: Task, result: Any) -> None:
            results[at] = result
            del children[at]
            if waits and not children:
                self._advance(task, results)

        task.children = children = {}
        for at, procedure in enumerate(effect.procedures):
            then, root = partial(done, at), task.root or task
            children[at] = Task(procedure, deadline, then, None, task.read_id, root, None, task.is_watch)
        for child in list(children.values()):
            if task.is_open:  # unless an earlier one has crashed
                self._start(child)
        waits = bool(children)
        return waits, results


def _is_outdated(question: OpenQuestion, peer: str, answer: Answer) -> bool:
    """Whether other replicas are likely to refuse the question, too. That does not hold for a node that has
    the same layout but does not serve, such as one that has lost its disk: the others need their time."""
    if type(answer) is Stale:
        return answer.epoch != question.by_peer[peer].epoch
    return type(answer) in OUTDATED
