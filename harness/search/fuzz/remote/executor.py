"""Sends the runs of a search to a Dask cluster. Its scheduler sees only bytes, so it needs neither the test
nor Stormcellar."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Executor, Future
from contextlib import contextmanager, suppress
from secrets import token_hex
from typing import Any, Final
from warnings import catch_warnings, filterwarnings

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.search.fuzz.remote import parcel
from stormcellar.harness.search.fuzz.remote.sample import sample
from stormcellar.harness.search.fuzz.remote.worker import Refused
from stormcellar.install_command import EXTRAS, install_command

WORKER: Final = "stormcellar.harness.search.fuzz.remote.worker"
RETRIES: Final = 2


class OnWorkers(Executor):
    """`order`: as for `worker.call`."""

    def __init__(self, client: Any, order: bytes) -> None:
        self._client = client
        self._search = token_hex(8)
        with catch_warnings():
            filterwarnings("ignore", "Sending large graph")  # scattered data would be lost with its worker
            self._order = client.submit(bytes, order, pure=False)
        self._executor = client.get_executor(retries=RETRIES, pure=False)

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Future[Any]:
        if keywords:
            raise TypeError("only positional arguments can be sent")
        return self._send(self._executor, function, arguments)

    def submit_to(self, worker: str, function: Callable[..., Any], /, *arguments: Any) -> Future[Any]:
        """The call is not repeated elsewhere, so the caller must notice if this worker leaves."""
        return self._send(self._client.get_executor(workers=[worker], pure=False), function, arguments)

    def threads(self) -> Mapping[str, int]:
        """The threads of each worker, by its address. It is empty if the scheduler cannot be reached."""
        with suppress(OSError):
            if (scheduler := self._client.scheduler) is not None and self._client.status == "running":
                return dict(self._client.sync(scheduler.ncores))
        return {}

    def _send(self, executor: Any, function: Callable[..., Any], arguments: tuple[Any, ...]) -> Future[Any]:
        def task(*values: Any) -> Any:  # a local function travels by value
            from distributed import get_worker

            try:
                worker = __import__(WORKER, fromlist=["call"])
            except ImportError as error:
                raise ImportError(
                    f"{get_worker().address} needs this version of Stormcellar: {error}"
                ) from None
            try:
                return worker.call(*values)
            except worker.Refused as refusal:
                raise worker.Refused(
                    f"{get_worker().address} would not make the same runs: {refusal}"
                ) from None

        future: Future[Any] = executor.submit(
            task, self._search, self._order, parcel.dumps((function, arguments))
        )
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        search = self._search
        if self._client.status != "running":
            return
        with suppress(OSError):
            self._client.run(lambda: __import__(WORKER, fromlist=["leave"]).leave(search), on_error="ignore")


@contextmanager
def on_dask(
    address: str, given: Mapping[str, Any] = {}, definition: Definition = NAMES_ONLY
) -> Iterator[OnWorkers]:
    """The workers of a Dask cluster, for the campaign with these settings and objects. A run whose worker
    dies is repeated by another one. Raises `PlanError`, also if a worker would make other runs than this
    process."""
    try:
        from distributed import Client
    except ImportError:
        raise PlanError(f"--dask needs the library distributed: {install_command(EXTRAS['dask'])}") from None
    try:
        client: Any = Client(address)  # type: ignore[no-untyped-call]
    except (OSError, ValueError) as error:
        raise PlanError(f"--dask {address}: {error}") from None
    with client:
        given = given or {"seed": 1}
        expected, test = sample(given, definition), parcel.dumps((dict(given), definition))
        cwd = definition.cwd or getattr(definition.system, "cwd", None)
        with OnWorkers(client, pickle.dumps((parcel.pack(cwd, test), test, expected))) as executor:
            try:
                yield executor
            except (Refused, ImportError) as refusal:
                if expected and (again := sample(given, definition)) and expected.difference(again):
                    raise PlanError(
                        f"--dask cannot check its workers, because seed {given['seed']} does not repeat even "
                        "here; `check_determinism=True` shows where it differs"
                    ) from None
                raise PlanError(f"--dask: the worker {refusal}") from None
