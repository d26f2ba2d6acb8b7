"""One mixed run: a random sequence of episodes and faults, and then a calm end in which all is read."""

from __future__ import annotations

import random
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from math import inf
from pathlib import Path
from typing import Final
from unittest.mock import patch

from stormcellar.store.core import replica
from stormcellar.store.core.messages import Admin, Body, Done, Response
from stormcellar.store.core.ownership import cleanup, transfer
from stormcellar.store.core.repair import antientropy, hints, scrub
from tests.support.full_runs import FullRun
from tests.support.mistakes import ErringOperator
from tests.support.mixed import convergent
from tests.support.mixed.cluster import Conversation, MixedCluster
from tests.support.mixed.convergent import ConvergentKey
from tests.support.mixed.faults import Faults
from tests.support.mixed.followers import Stream, Watcher
from tests.support.mixed.native import NativeClient
from tests.support.mixed.overtaking import PATIENT_MS, Overtaking
from tests.support.mixed.ports import Ports
from tests.support.mixed.redis import RedisClient
from tests.support.mixed.serial import LISTS, NUMBERS, Operation
from tests.support.mixed.shared_keys import SharedKeys
from tests.support.mixed.swarm import Swarm, swarm_of

TIMEOUTS_MS: Final = (200, 2_000, 2_000, 10_000)
ATTEMPTS: Final = 30
"""For each request of the calm end."""

Step = Callable[[], None]
HasEnded = Callable[[], bool]


class MixedRun(FullRun):
    """`overruled` has the last time at which the operator has decided a transaction of each coordinator."""

    cluster: MixedCluster

    def __init__(self, seed: int, swarm: Swarm | None = None) -> None:
        self.swarm = swarm = swarm or swarm_of(seed)
        self._set_up(MixedCluster(seed, swarm), random.Random(f"mixed keys {seed}"))
        self.faults = Faults(self)
        self.overruled: dict[str, int] = {}
        self._groups: list[SharedKeys] = []
        self._two_phase: dict[str, list[Operation]] = {}
        self._kinds = self.rng.choices(swarm.requests, k=2 * len(swarm.requests)) + list(swarm.requests)
        """Each kind of request, as often as it is likely."""
        if "redis-pipeline" in swarm.requests:
            self._kinds += ["redis-pipeline"] * (len(self._kinds) // 3)
        self._ports = Ports(self.cluster, self.rng.choice((0.4, 0.4, 2.0, 10.0)))
        self._watcher = Watcher(self.cluster, self._groups)
        self._stream = Stream(self.cluster)
        kinds = self.rng.sample(convergent.KINDS, 2) if self.has("convergent") else []
        self._convergent = [ConvergentKey(self.cluster, kind, not self.has("clock")) for kind in kinds]
        self._sudden = self._enabled(
            {
                "crash": self.faults.crash,
                "stop": self.faults.stop_or_restart,
                "partition": self.faults.cut_or_heal,
                "disconnect": self.faults.disconnect,
                "deafness": self.faults.deafen,
                "wipe": self.faults.wipe,
                "full-disk": self._fill,
                "rot": self.faults.rot,
                "clock": self.faults.set_clock,
                "members": self.change_members,
                "maintenance": self.faults.maintain,
                "configuration": self.faults.edit_configuration,
                "resolve": self.faults.overrule,
            }
        )
        """The faults and commands that may come in the middle of an episode."""

    def has(self, feature: str) -> bool:
        return feature in self.swarm.features

    def _enabled(self, steps: dict[str, Step]) -> list[Step]:
        return [step for feature, step in steps.items() if self.has(feature)]

    def _steps(self) -> list[Step]:
        """The steps to choose from, each as often as it is likely."""
        steps: list[Step] = [
            *[self.burst] * 4,
            *[self.overtake] * (36 if self.swarm.is_quiet else self.rng.choice((2, 8))),
            self._rest,
        ]
        steps += self.rng.choices(self._sudden, k=4) if self._sudden else []
        if self.has("cold-keys"):
            steps = [
                *steps[:8],
                *self._sudden,
                *[self.operate] * 4,
                *[self.change_members] * 3,
                self._wait,
                self._regain,
            ]
        if self.has("mistakes"):
            steps += self.rng.sample(ErringOperator(self).mistakes, 4) * 2
        if self.has("rescue"):
            steps += [self._miss_changes, self._move_while_full, self.faults.join_during_stuck_move]
        return steps

    def play(self) -> list[str]:
        """Returns the violations."""
        cluster, swarm = self.cluster, self.swarm
        cluster.note(str(swarm))
        with ExitStack() as stack:
            if swarm.separate_promises:
                stack.enter_context(patch.object(replica, "SMALL_BYTES", 0))
            for module in (antientropy, cleanup, hints, scrub, transfer):
                stack.enter_context(patch.object(module, "PAGE_BYTES", swarm.page_bytes))
            if any(kind.startswith("redis") for kind in swarm.requests):
                stack.enter_context(self._ports)
            try:
                self._play_steps()
            except Exception as error:  # a node has crashed, or something does not end
                at = traceback.extract_tb(error.__traceback__)[-1]
                cluster.found.append(f"{error!r} ({at.name} in {Path(at.filename).name}, line {at.lineno})")
        return [*self._wrong_responses(), *cluster.found]

    def _play_steps(self) -> None:
        cluster, swarm = self.cluster, self.swarm
        if self.has("upgrade"):
            self.faults.upgrade_with_step_back()
        cluster.run_until(lambda: all(node.identity.cluster_id for node in cluster.nodes.values()))
        cluster.loss, cluster.duplicates, cluster.early_timers = (
            swarm.loss,
            swarm.duplicates,
            swarm.early_timers,
        )
        cluster.disk_weight = swarm.disk_weight
        if self.has("cold-keys"):
            self.operate()
        for step in self.rng.choices(self._steps(), k=swarm.steps):
            step()
            if cluster.found:
                return
        self.calm_down()
        self._end()

    def _wrong_responses(self) -> list[str]:
        for node, at in self.overruled.items():
            for operation in self._two_phase.get(node, ()):
                if operation.begin < at:
                    operation.outcome, operation.end = "unknown", inf
        found = [
            violation for shared in self._groups for violation in shared.violations(self.cluster.lag.total())
        ]
        found += [violation for clients in self.clients for violation in clients.found]
        return found + [
            f"{each.key} is not linearizable" for each in self.registers if not each.is_linearizable()
        ]

    # Clients -----------------------------------------------------------------------------------------

    def coordinator(self) -> str:
        running = self.cluster.running()
        serving = [name for name in self.cluster.serving() if name in running]
        return self.rng.choice((self.rng.random() < 0.9 and serving) or running or self.cluster.names)

    def shared(self) -> SharedKeys:
        """The keys for the next episode."""
        if not self._groups or self._groups[-1].is_used_up:
            values = NUMBERS if self.swarm.uses_numbers else LISTS
            self._groups.append(
                SharedKeys(self.cluster, self.swarm.keys, values, self.rng.choice((4, 8, 24)))
            )
        return self._groups[-1]

    def native(self, shared: SharedKeys, node: str, timeout_ms: int = PATIENT_MS) -> NativeClient:
        two_phase = self._two_phase.setdefault(node, [])
        return NativeClient(shared, node, timeout_ms, self.swarm.requests, two_phase)

    def request(self, shared: SharedKeys, node: str, timeout_ms: int) -> HasEnded:
        """Sends a request for the shared keys, and returns a function that says whether it has ended."""
        kind, ended = self.rng.choice(self._kinds), []
        if not kind.startswith("redis"):
            return self.cluster.begin(self.native(shared, node, timeout_ms).request(kind))
        process = self._ports.processes[node]

        async def talk() -> None:
            await RedisClient(shared, process, node, self.swarm.requests).request(kind)
            ended.append(True)

        self._ports.start(talk)
        self._ports.run_tasks()
        return lambda: bool(ended) or not process.is_alive

    def other_requests(self) -> None:
        cluster, rng = self.cluster, self.rng
        if self.has("watches") and self._watcher.is_idle:
            cluster.converse(self._watcher.follow(self.coordinator()))
        if self.has("streams") and rng.random() < 0.2:
            cluster.converse(self._stream.append(self.coordinator(), rng.choice(TIMEOUTS_MS)))
        if self._convergent and rng.random() < 0.7:
            cluster.converse(
                rng.choice(self._convergent).request(self.coordinator(), rng.choice(TIMEOUTS_MS))
            )

    def _is_lost(self, source: str, peer: str, message: object) -> bool:
        if type(message) is self.faults.unheard and self.rng.random() < 0.4:
            return True
        return bool(self._deaf) and super()._is_lost(source, peer, message)

    # Episodes ----------------------------------------------------------------------------------------

    def burst(self, shared: SharedKeys | None = None) -> None:
        """Many requests at almost the same time, perhaps with a fault among them."""
        rng, shared = self.rng, shared or self.shared()
        pace, requests = rng.choice(((0, 0, 5), (0, 3, 10), (5, 20), (20, 60))), []
        for _ in range(rng.choice((3, 6, 12))):
            if shared.is_used_up or shared.is_crowded:
                break
            requests.append(self.request(shared, self.coordinator(), rng.choice(TIMEOUTS_MS)))
            self.other_requests()
            self.cluster.advance_by(rng.choice(pace))
            self.perhaps_a_fault(0.1)
        self.cluster.wait_for(lambda: all(has_ended() for has_ended in requests), rng.choice((0.02, 0.5)))

    def overtake(self) -> None:
        Overtaking(self).play()

    def _rest(self) -> None:
        self.cluster.run_for(self.rng.choice((0.1, 0.5, 2, 8 if self._convergent else 1)))

    # Faults ------------------------------------------------------------------------------------------

    def perhaps_a_fault(self, probability: float) -> None:
        if self._sudden and self.rng.random() < probability:
            self.rng.choice(self._sudden)()

    def can_lose_data(self, besides: str = "") -> bool:
        """Whether every key would survive the loss of one replica, or of the node `besides`."""
        cluster = self.cluster
        is_changing = cluster.newest().joint or cluster.open_commands > 0
        is_whole = not (is_changing or cluster.damaged() or cluster.frozen.keys() - {besides})
        return is_whole and self.members.tolerates_a_wipe()

    def wipe(self, name: str) -> bool:
        return not self.cluster.damaged() and super().wipe(name)

    def change_members(self) -> None:
        if not self.cluster.damaged():
            super().change_members()

    def calm_down(self) -> None:
        cluster = self.cluster
        self.faults.end_all()
        self._watcher.is_stopped = True
        super().calm_down()
        if self.has("rescue"):  # a command whose client has gone may still be under way
            cluster.run_for(1.5)
            super().calm_down()
        self._watcher.is_stopped = False
        with self.without_losses():
            for _ in range(ATTEMPTS):
                for name in cluster.damaged():
                    cluster.call(name, Admin("scrub"), PATIENT_MS)
                    cluster.run_for(0.2)
        assert not cluster.damaged(), f"the records of {cluster.damaged()} stay damaged"

    # The end -----------------------------------------------------------------------------------------

    def _end(self) -> None:
        cluster = self.cluster
        cluster.loss = cluster.duplicates = cluster.early_timers = 0.0
        safe_levels = convergent.LEVELS if self.swarm.keeps_weak_writes else convergent.STRONG
        if self._convergent:
            self._repeat(
                lambda: not any(node.status()["hints"]["held"] for node in self._owners()), "hints stay"
            )
        for each in self._convergent:
            self._repeat(
                lambda each=each: each.is_converged(self._owner(), safe_levels), f"{each.key} diverges"
            )
        self._read_without_each_owner()
        for shared in self._groups:
            self._finally(shared, NativeClient.read_all).demands_expiry = not self.has("clock")
        if self.has("watches"):
            self._repeat(self._has_watcher_caught_up, "the watch misses a change")
            self._watcher.is_stopped = True
        if self.has("streams"):
            self._stream.check_and_delete(self._call)
        if self.has("cold-keys"):
            self._read_everything()
        self._finally(self.shared(), NativeClient.write_all)

    def _read_without_each_owner(self) -> None:
        """A value that too few replicas hold shows when one of those is away."""
        cluster, owners = self.cluster, self.cluster.newest().names
        for absent in self.rng.sample(owners, 2):
            cluster.isolate(absent)
            node = self.rng.choice([name for name in owners if name != absent])
            reads = [
                self.native(shared, node, 300).read(key) for shared in self._groups for key in shared.keys
            ]
            reads += [each.read(node, 300, "quorum") for each in self._convergent]
            endings = [self.cluster.begin(read) for read in reads]
            cluster.wait_for(lambda endings=endings: all(has_ended() for has_ended in endings), 1)
        cluster.heal()

    def _has_watcher_caught_up(self) -> bool:
        if self._watcher.is_idle:
            self.cluster.converse(self._watcher.follow(self._owner()))
        steps = [
            step for shared in self._groups for step in self._finally(shared, NativeClient.read_all).steps
        ]
        return self._watcher.known == {step.key: step.value for step in steps if step.value is not None}

    def _finally(self, shared: SharedKeys, make: Callable[[NativeClient], Conversation]) -> Operation:
        """Repeats a request until it succeeds. The operator decides for coordinators that have lost their
        data."""
        operations = []

        def converse() -> Conversation:
            operations.append((yield from make(self.native(shared, self._owner(), 2_000))))

        def succeeds() -> bool:
            self.cluster.run_until(self.cluster.begin(converse()))
            for transaction in self.faults.in_doubt():
                if transaction.partition("/")[0] in self.cluster.wiped:
                    self.faults.resolve(transaction, self.rng.choice(("commit", "abort")))
            return operations[-1].outcome == "ok"

        self._repeat(succeeds, f"{shared.prefix} cannot be used")
        return operations[-1]

    def _call(self, body: Body, expected: type) -> Response:
        responses: list[Response] = [Done(0)]

        def succeeds() -> bool:
            responses.append(self.cluster.call(self._owner(), body, 2_000))
            return isinstance(responses[-1], expected)

        self._repeat(succeeds, f"{body} fails")
        return responses[-1]

    def _repeat(self, succeeds: Callable[[], bool], failure: str) -> None:
        for attempt in range(ATTEMPTS):
            if succeeds():
                return
            self.cluster.run_for(min(0.05 * 2**attempt, 2))
        raise AssertionError(f"{failure}, although all faults are over")

    def _owner(self) -> str:
        return self.rng.choice(self.cluster.newest().names)

    def _owners(self) -> list:
        return [self.cluster.nodes[name] for name in self.cluster.newest().names]
