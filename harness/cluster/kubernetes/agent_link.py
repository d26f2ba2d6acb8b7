"""A pod of our own, and the one stream of `kubectl exec` to the agent in it."""

from __future__ import annotations

import json
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib import resources
from typing import Final

import trio

from stormcellar.harness.cluster.kubernetes import agents
from stormcellar.harness.cluster.kubernetes.agents.frames import Decoder, Frame, Kind
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.own_pods import CONTAINER, LIFELINE, Manifest, remove_pod
from stormcellar.harness.cluster.kubernetes.pods import parse_pod
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow

START_S: Final = 180.0
"""This includes pulling the image."""
POLL_S: Final = 1.0
"""Each look at a starting pod takes a process of kubectl, which is costly."""
PING_S: Final = 1.0
EXIT_S: Final = 5.0
HOPELESS: Final = frozenset(
    {"ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerConfigError"}
)
LOADER: Final = f"""\
import json, os, socket, sys, threading, time, types
lifeline = socket.socket(socket.AF_UNIX)
for attempt in range(300):
    if lifeline.connect_ex({LIFELINE!r}) == 0:
        break
    time.sleep(0.1)
threading.Thread(target=lambda: (lifeline.recv(1), os._exit(1)), daemon=True).start()
text, size = b"", int(sys.argv[1])
while len(text) < size:
    text += os.read(0, size - len(text)) or sys.exit()
for name, source in json.loads(text).items():
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(module))
module.main()
"""
"""Reads the agent's modules from its input, and runs the last one."""


class AgentLink:
    """`modules` are those in `agents` that the pod needs, the last of which is the program. The link breaks
    if a ping has not returned after `patience_s`. Then `failure` has the reason, and `on_broken` gets it
    once. `round_trips_s` are those of the pings since the start."""

    def __init__(
        self,
        kubectl: Kubectl,
        manifest: Manifest,
        modules: Sequence[str],
        patience_s: float,
        on_frame: Callable[[Frame], None],
        on_broken: Callable[[str], None],
    ) -> None:
        self.name: str = manifest["metadata"]["name"]
        self.addresses: tuple[str, ...] = ()
        self.failure = ""
        self._kubectl = kubectl
        self._manifest = manifest
        self._modules = modules
        self._patience_s = patience_s
        self._on_frame = on_frame
        self._on_broken = on_broken
        self._outbox, self._outgoing = trio.open_memory_channel[bytes](math.inf)
        self._work = Background()
        self._is_settled, self._has_ended = trio.Event(), trio.Event()
        self._may_exist = self._is_open = False
        self.round_trips_s: list[float] = []
        self._pings_s: deque[float] = deque()
        """When each ping was sent that has not returned yet."""

    async def start(self) -> None:
        """Raises `ClusterError`. Call `aclose` even then."""
        self._may_exist = True
        with trio.CancelScope(shield=True):  # or the pod might appear after we have removed it
            await self._kubectl.send("create", self._kubectl.path("pods"), self._manifest)
        await self._until_running()
        self._work.start(self._talk)
        await self._is_settled.wait()
        if self.failure:
            raise ClusterError(f"the pod {self.name} cannot be used: {self.failure}")

    async def aclose(self) -> list[str]:
        """Lets the agent undo its faults, and removes the pod. If that fails, the pod still exits, and this
        returns it as `NAMESPACE/NAME`."""
        with trio.CancelScope(shield=True):
            was_open, self._is_open = self._is_open, False
            self._outbox.close()
            if was_open:
                with trio.move_on_after(EXIT_S):
                    await self._has_ended.wait()
            await self._work.stop()
            if self._may_exist:
                with suppress(ClusterError):
                    await remove_pod(self._kubectl, self.name)
                    self._may_exist = False
        return [f"{self._kubectl.namespace}/{self.name}"] if self._may_exist else []

    def send(self, frame: Frame) -> None:
        """It is dropped if the link is broken or closed."""
        if self._is_open:
            self._outbox.send_nowait(frame.encode())

    def fail(self, reason: str) -> None:
        was_open, self._is_open = self._is_open, False
        self.failure = self.failure or reason
        self._outbox.close()
        self._is_settled.set()
        if was_open:
            self._on_broken(reason)

    async def _until_running(self) -> None:
        deadline = trio.current_time() + START_S
        while True:
            found = await self._kubectl.get(self._kubectl.path(f"pods/{self.name}"))
            pod, status = parse_pod(found), found.get("status", {})
            if pod.containers[0].is_running and pod.addresses:
                self.addresses = pod.addresses
                return
            states = [
                state for each in status.get("containerStatuses", ()) for state in each["state"].values()
            ]
            said = [
                each["message"]
                for each in (*states, status, *status.get("conditions", ()))
                if "message" in each
            ]
            why = said[0] if said else pod.containers[0].waiting or status.get("phase", "")
            if pod.has_finished or pod.containers[0].waiting in HOPELESS:
                image = pod.spec["containers"][0]["image"]
                raise ClusterError(f"the pod {self.name} cannot start with the image {image}: {why}")
            if trio.current_time() > deadline:
                raise TooSlow(f"the pod {self.name} has not started after {START_S:g} s: {why}")
            await trio.sleep(POLL_S)

    async def _talk(self) -> None:
        folder = resources.files(agents)
        sources = {f"{agents.__name__}.{name}": (folder / f"{name}.py").read_text() for name in self._modules}
        program = json.dumps(sources).encode()
        words = ["exec", "--stdin", f"--container={CONTAINER}", self.name, "--", "python3", "-c", LOADER]
        try:
            async with (
                self._kubectl.opened(*words, str(len(program))) as process,
                trio.open_nursery() as nursery,
            ):
                nursery.start_soon(self._write, process, program)
                nursery.start_soon(self._ping)
                self.fail(await self._read(process))
                nursery.cancel_scope.cancel()
        except ClusterError as error:
            self.fail(str(error))
        finally:
            self._has_ended.set()

    async def _write(self, process: trio.Process, program: bytes) -> None:
        assert process.stdin is not None
        with suppress(trio.BrokenResourceError):  # `_read` finds the reason
            await process.stdin.send_all(program)
            async for data in self._outgoing:
                waiting = self._outgoing.statistics().current_buffer_used
                further = [self._outgoing.receive_nowait() for _ in range(waiting)]
                await process.stdin.send_all(
                    b"".join([data, *further])
                )  # each write costs the API server time
            await process.stdin.aclose()

    async def _read(self, process: trio.Process) -> str:
        """Returns why the stream has ended."""
        assert process.stdout is not None
        assert process.stderr is not None
        decoder = Decoder()
        async for data in process.stdout:
            try:
                frames = decoder.feed(data)
            except ValueError:
                return f"kubectl exec has printed something of its own: {data[:80]!r}"
            for frame in frames:
                if frame.kind is Kind.PING:
                    self._note_ping()
                elif self._is_open:
                    self._on_frame(frame)
        said = b"".join([data async for data in process.stderr]).decode(errors="replace").strip().splitlines()
        return "; ".join(said[-2:]) or "kubectl exec has exited"

    async def _ping(self) -> None:
        """It counts pings and not seconds, because the harness itself may have been too busy to listen. The
        agent may take long to start, so there is only one ping until it has."""
        self._pings_s.append(trio.current_time())
        with suppress(trio.ClosedResourceError):
            self._outbox.send_nowait(Frame(Kind.PING).encode())
        with trio.move_on_after(START_S):
            await self._is_settled.wait()
        while self._is_open and len(self._pings_s) * PING_S <= self._patience_s:
            self._pings_s.append(trio.current_time())
            self.send(Frame(Kind.PING))
            await trio.sleep(PING_S)
        if self._pings_s:
            self.fail(f"it has not responded for {trio.current_time() - self._pings_s[0]:.0f} s")

    def _note_ping(self) -> None:
        sent_s = self._pings_s.popleft()
        if self._is_settled.is_set():
            self.round_trips_s.append(trio.current_time() - sent_s)
        else:
            self._is_open = True
            self._is_settled.set()
