"""Client side of a job: submission, retries and the budget.

A task's id is derived from its input and attempt number, and the node ignores a repeated
submission. Any step can therefore be repeated after a crash without paying twice.
"""

import asyncio
import hashlib
import logging
import secrets
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TypeVar, final

from zerostate._base.failures import Failure
from zerostate.errors import (
    ModuleError,
    NodeNotRunningError,
    RemoteError,
    ZeroStateError,
)
from zerostate.evidence.receipt import ENGINE_DEPENDENT_TRAPS
from zerostate.execution.manifest import Manifest
from zerostate.jobs.budget import CROSS_CHECKED_EXECUTIONS, Budget, fuel_within
from zerostate.jobs.control import ControlClient, ControlError, Progress
from zerostate.jobs.node_lookup import control_socket
from zerostate.jobs.reports import (
    Move,
    Response,
    SpotCheck,
    moves_of,
    object_field,
    spot_check_of,
    unreproduced_of,
)
from zerostate.jobs.span import MAX_JOB_S, REQUEST_TIMEOUT_S, JobSpan
from zerostate.semconv import spans
from zerostate.semconv.task_phases import PHASES

MAX_QUEUED: Final = 8
"""Maximum number of submitted tasks that no executor has accepted yet.

This keeps every worker supplied, and the node's queue short for any number of inputs.
"""

RESTART_TIMEOUT_S: Final = 120.0
"""How long to wait for a node that stops during a job."""

RECONNECT_INTERVAL_S: Final = 0.5

CANCEL_TIMEOUT_S: Final = 10.0
"""How long a cancellation waits for a submission that is in flight."""

_NOT_LISTENING: Final = (ConnectionRefusedError, FileNotFoundError)

_FINAL_CODES: Final = frozenset(
    {
        *("exit_code", "trap", "out_of_fuel", "memory_limit", "output_limit"),
        *("invalid_module", "input_file", "bundle", "invalid_query"),
    }
)
"""Failures that would recur on any executor, because execution is deterministic."""

_FINAL_IF_NEW: Final = frozenset({"cancelled", "spot_check_dispute"})
"""Failures that only a later run of the job retries."""

_HOPELESS_CODES: Final = frozenset(
    {"invalid_module", "invalid_query", "spot_check_dispute"}
)
"""Failures that stop a job. Each further dispute would leave an honest executor unpaid."""

_INTERRUPTION_CODES: Final = frozenset(
    {"cancelled", "task_interrupted", "task_not_found"}
)
"""Failures that neither the module nor an executor caused. The next attempt is no retry."""

_Result = TypeVar("_Result")

_logger: Final = logging.getLogger("zerostate.client")


def new_job_id() -> str:
    return f"job-{secrets.token_hex(16)}"


def connect(node: Path | None) -> ControlClient:
    """Return a client for the selected node; see `control_socket`."""
    path = control_socket(node).absolute()
    return ControlClient(f"the node at {path}", path, unreachable=NodeNotRunningError)


@final
@dataclass(frozen=True, slots=True)
class Attempt:
    """The final outcome of one task."""

    task_id: str
    number: int
    report: Response
    """The node's report; empty if the node rejected the submission."""
    failure: Failure | None
    is_new: bool = True
    """False if the task had been submitted before a restart of the client or the node."""

    @property
    def task(self) -> Response:
        return object_field(self.report, "task") or {}

    @property
    def is_unsigned(self) -> bool:
        """Whether the task reached an executor, but has no receipt."""
        return bool(self.task.get("executor")) and not self.report.get("receipt")

    @property
    def needs_second_opinion(self) -> bool:
        """Whether the task failed at no cost in a way that another engine may not."""
        receipt, check = object_field(self.report, "receipt") or {}, self.spot_check
        if receipt.get("price") or (check and check.verdict == "confirmed"):
            return False
        is_invalid = receipt.get("outcome") == ModuleError.code
        return is_invalid or receipt.get("trap") in ENGINE_DEPENDENT_TRAPS

    @property
    def spot_check(self) -> SpotCheck | None:
        return spot_check_of(self.report)

    @property
    def unchecked_executor(self) -> str | None:
        """The executor, if the task succeeded and no spot check confirmed its result."""
        check = self.spot_check
        if self.failure or (check and check.verdict == "confirmed"):
            return None
        return str(self.task.get("executor"))

    @property
    def price(self) -> int:
        """The amount due for the task, including its checks by other executors."""
        check_cost = check.cost if (check := self.spot_check) else 0
        match self.report:
            case {"receipt": {"verified": True, "price": int(price)}}:
                return price + check_cost
        return check_cost


@final
@dataclass(slots=True, kw_only=True)
class Part:
    """One input of a job, and the state of its attempts."""

    key: str
    """Globally unique and stable across restarts; determines the task ids."""
    params: Response
    """Parameters of ``job_submit`` that all attempts have in common."""
    input: Path | bytes
    manifest: Manifest
    fuel: int = 0
    """Fuel limit of the current attempt, which the budget may lower."""
    span: JobSpan | None = None
    number: int = 1
    """Number of the current attempt."""
    counted: Container[str] = ()
    """Ids of the tasks whose price is already included in the cost."""
    committed: int = 0
    """Amount that an earlier run reserved for the current attempt."""
    on_reserve: Callable[[str, int], None] = field(default=lambda _id, _amount: None)
    """Called with the task id and the reserved amount before each submission."""
    on_retry: Callable[[Attempt], None] = field(default=lambda _attempt: None)
    failed_on: list[str] = field(default_factory=list)
    """Executors of the failed attempts, which the node then avoids."""
    is_submitted: bool = False
    """Whether any attempt has been sent to the node."""
    is_running: bool = False
    """Whether an executor has the current attempt."""
    is_stopping: bool = False
    """Whether a cancellation arrived too late to stop the current attempt."""
    is_hopeless: bool = False
    """Whether the failure is likely to affect all other inputs too."""

    @property
    def is_cross_checked(self) -> bool:
        return self.params.get("spot_check_by") == "executor"

    @property
    def task_id(self) -> str:
        return self._id_of(self.number)

    @property
    def previous_task_id(self) -> str | None:
        return self._id_of(self.number - 1) if self.number > 1 else None

    def _id_of(self, attempt: int) -> str:
        digest = hashlib.sha256(f"{attempt} {self.key}".encode(errors="replace"))
        return f"task-{digest.hexdigest()[:32]}"


@final
class JobRunner:
    """Runs parts on a node, within a budget.

    Attributes:
        spot_checks: Number of attempts by the verdict of their last spot check.
        spot_check_by: Where tasks are checked unless they specify it: the node's setting.
        check_cost: The part of the attempts' price that paid for checks.
        undecided_reason: The reason of the last undecided check.
        unchecked_reasons: Why no result of an executor has been checked; empty if one has.
        warning: The node's last warning about a task.
        mismatches: Number of results that failed a spot check, by executor.
        unreproduced: Number of failures and prices that were not reproduced, by executor.
        reasons: Why each executor was last counted in one of those two.
        running: Number of tasks that an executor has accepted and not finished.
        compiling: Ids of those whose executor is compiling the module.
        waiting: Why the queued tasks have no executor, by task id.
        retried: Number of failed attempts that were followed by another.
        moves: The reassignments of tasks to another executor, each with the input's label.
    """

    def __init__(
        self,
        node: ControlClient,
        *,
        retries: int,
        budget: int | None,
        cost: int = 0,
        inputs: int = MAX_QUEUED,
    ) -> None:
        self._node: Final = node
        self._retries: Final = retries
        self._budget: Final = Budget(budget, cost=cost, inputs=inputs)
        self._queue_slots: Final = asyncio.Semaphore(MAX_QUEUED)
        self._accepted = 0
        self.spot_checks: Final = Counter[str]()
        self.mismatches: Final = Counter[str]()
        self.unreproduced: Final = Counter[str]()
        self.reasons: Final[dict[str, str]] = {}
        self.unchecked_reasons: Final[dict[str, str]] = {}
        self.spot_check_by: object = None
        self.check_cost = 0
        self.undecided_reason = self.warning = ""
        self.running = 0
        self.compiling: Final = set[str]()
        self.waiting: Final[dict[str, str]] = {}
        self.retried = 0
        self.moves: Final[list[tuple[str, Move]]] = []

    @property
    def cost(self) -> int:
        """Total price of the finished tasks, starting from the given amount."""
        return self._budget.cost

    @cost.setter
    def cost(self, amount: int) -> None:
        self._budget.cost = amount

    def wait_reason(self, part: Part) -> str | None:
        """Return why an unfinished part is not executing, if known. Thread-safe."""
        if part.task_id in self.compiling:
            return "the executor is compiling the module"
        if part.is_running:
            return None
        # A part that has not been submitted yet waits behind the others.
        waiting = self.waiting.copy()
        return waiting.get(part.task_id) or next(iter(waiting.values()), None)

    async def run(self, part: Part) -> Attempt:
        """Run a part until it succeeds or may not be retried; return its last attempt.

        Cancellation cancels the current task on the node. If its result has already
        arrived, it must be paid, so the attempt is returned instead.

        Raises:
            PriceError: The budget does not cover another attempt.
            ProcessError: The node did not respond or restart in time.
        """
        retries, accepted_before = self._retries, self._accepted
        insufficient, was_doubted, is_retry = 0, False, False
        # Pinned, so that the reservation holds if the node restarts with another setting.
        part.params = {"spot_check_by": self.spot_check_by, **part.params}
        executions = CROSS_CHECKED_EXECUTIONS if part.is_cross_checked else 1
        while True:
            async with self._budget.reserve(
                part.manifest,
                attempt=part.number,
                insufficient=insufficient,
                committed=part.committed,
                executions=executions,
            ) as amount:
                self.retried += is_retry  # only now, because the budget may deny it
                part.on_reserve(part.task_id, amount)
                part.fuel = fuel_within(part.manifest, amount // executions)
                accepted = self._accepted
                attempt = await self._attempt(part)
                self._count(part, attempt)
            if attempt.failure is None or part.is_stopping:
                return attempt
            code = attempt.failure.code
            # Only once, so that a program that really fails does not run everywhere.
            is_doubted = attempt.needs_second_opinion and retries and not was_doubted
            # A claim without a receipt escapes spot checks, so it is not final either.
            if is_doubted or (code in _FINAL_CODES and attempt.is_unsigned):
                code = RemoteError.code
                was_doubted |= attempt.needs_second_opinion and attempt.is_new
            # An attempt of an earlier run may have had a lower limit than this one.
            is_limited = part.fuel < part.manifest.limits.fuel or not attempt.is_new
            is_starved = code == "out_of_fuel" and is_limited
            if is_starved:
                insufficient = amount if attempt.is_new else insufficient
            elif code in _FINAL_CODES or (code in _FINAL_IF_NEW and attempt.is_new):
                part.is_hopeless = code in _HOPELESS_CODES
                return attempt
            # Waiting behind the job's other tasks is not a failure of this one.
            is_queue_timeout = code == "executor_busy" and self._accepted > accepted
            if attempt.is_new and not (is_queue_timeout or is_starved):
                if not retries or not self._accepted:
                    part.is_hopeless = self._accepted == accepted_before
                    return attempt
                retries -= 1
            part.on_retry(attempt)
            part.number, part.committed = part.number + 1, 0
            is_retry = code not in _INTERRUPTION_CODES
            executor = attempt.task.get("executor")
            if is_retry and executor and not is_starved:
                part.failed_on.append(str(executor))

    def _count(self, part: Part, attempt: Attempt) -> None:
        if attempt.task_id not in part.counted:
            self._budget.cost += attempt.price
        label = str(part.params.get("label", ""))
        self.moves.extend((label, move) for move in moves_of(attempt.report))
        self.warning = str(attempt.report.get("warning", self.warning))
        for executor, reason in unreproduced_of(attempt.report):
            self.unreproduced[executor] += 1
            self.reasons[executor] = reason
        last_executor = str(attempt.task.get("executor"))
        if why := attempt.report.get("unchecked"):
            self.unchecked_reasons.setdefault(last_executor, str(why))
        if check := attempt.spot_check:
            self.unchecked_reasons[last_executor] = ""
            self.reasons.update(check.mismatches)
            self.spot_checks[check.verdict] += 1
            self.mismatches.update(executor for executor, _ in check.mismatches)
            self.check_cost += check.cost
            is_accepted = attempt.failure is None or attempt.price
            if check.verdict == "undecided" and check.reason and is_accepted:
                self.undecided_reason = check.reason

    async def suspects(self) -> set[str]:
        """Return the executors that have recently failed a spot check in any job of the node."""
        with suppress(ZeroStateError):  # the next task reports a node that has stopped
            if isinstance(
                listed := (await self._call("info", {})).get("suspects"), list
            ):
                return set(listed)
        return set()

    async def settle(self, task_id: str) -> int:
        """Stop a task that is no longer needed; add its final price to the cost and return it."""
        attempt = await _retry_while_restarting(lambda: self.stop(task_id))
        self._budget.cost += attempt.price
        return attempt.price

    async def stop(self, task_id: str) -> Attempt:
        """Stop a task if it exists, and return its final report. The cost does not change.

        Raises:
            ZeroStateError: The node did not respond, or the task did not end in time.
        """
        params = {"task_id": task_id}
        report: Response = {}
        # A task that cannot be cancelled must end before it can be abandoned, and
        # abandoning it may recover a result.
        for method in ("task_cancel", "task_result", "task_abandon", "task_result"):
            try:
                report = await self._call(method, params)
            except ControlError as exc:
                if exc.reported.code == "invalid_query":
                    raise
                report = exc.data
                if exc.reported.code == "task_not_found" and not report:
                    break  # most inputs of an interrupted job were never submitted
        return Attempt(task_id, 0, report, None)

    async def _attempt(self, part: Part) -> Attempt:
        await self._queue_slots.acquire()
        is_queued = True
        submitted = asyncio.Event()

        def on_stage(stage: str) -> None:
            nonlocal is_queued
            submitted.set()
            if is_queued and stage != "task.submitted":
                is_queued = False
                self._queue_slots.release()
            if stage == "task.accepted" and not part.is_running:
                part.is_running = True
                self._accepted += 1
                self.running += 1
            elif stage == "task.queued" and part.is_running:
                part.is_running = False
                self.running -= 1

        work = asyncio.create_task(
            _retry_while_restarting(lambda: self._follow(part, on_stage))
        )
        work.add_done_callback(lambda _: submitted.set())
        try:
            try:
                return await asyncio.shield(work)
            except asyncio.CancelledError:
                with suppress(TimeoutError):
                    await asyncio.wait_for(submitted.wait(), CANCEL_TIMEOUT_S)
                if not await self._is_too_late_to_cancel(part):
                    if part.is_cross_checked:  # its checks may have been paid
                        with suppress(TimeoutError, ZeroStateError):
                            self._count(
                                part, await asyncio.wait_for(work, CANCEL_TIMEOUT_S)
                            )
                    raise
            part.is_stopping = True
            return await work
        finally:
            work.cancel()
            self.running -= part.is_running
            part.is_running = False
            self.compiling.discard(part.task_id)
            self.waiting.pop(part.task_id, None)
            on_stage("ended")

    def _note_phase(self, task_id: str, phase: str) -> None:
        if phase != PHASES[spans.EXECUTION_COMPILE.name]:
            self.compiling.discard(task_id)
            return
        if not self.compiling:
            _logger.info("an executor is compiling the module")
        self.compiling.add(task_id)

    async def _is_too_late_to_cancel(self, part: Part) -> bool:
        try:
            await self._call("task_cancel", {"task_id": part.task_id})
        except ControlError as exc:
            return exc.reported.code == "task_ended"
        except NodeNotRunningError:
            return False
        return False

    async def _follow(self, part: Part, on_stage: Callable[[str], None]) -> Attempt:
        """Submit the current attempt unless it exists, and wait for its final outcome."""
        task_id = part.task_id
        params = {**part.params, "task_id": task_id, "attempt": part.number}
        params["failed_on"] = part.failed_on
        params["replaces"] = part.previous_task_id
        if part.fuel < part.manifest.limits.fuel:
            limits = {**part.manifest.limits.model_dump(), "fuel": part.fuel}
            fields = object_field(part.params, "manifest") or {}
            params["manifest"] = {**fields, "limits": limits}
            params["is_budget_limited"] = True
        if part.span is not None:
            params["trace_headers"] = await part.span.headers()
        is_new: bool | None = None
        part.is_submitted = True

        def on_progress(stage: str, text: str, data: Response) -> None:
            nonlocal is_new
            self._note_phase(task_id, text)
            self.waiting.pop(task_id, None)
            if reason := data.get("waiting"):
                self.waiting[task_id] = str(reason)
            if headers := data.get("trace_headers"):
                # The trace of a call continues even if the node restarts.
                part.params = {**part.params, "trace_headers": headers}
            if is_new is None:
                is_new = data.get("is_new") is True
            on_stage(stage if is_new or stage != "task.submitted" else "attached")

        with _as_file(part.input) as path:
            params["input_path"] = str(path)
            report, failure = await self._submit(params, on_progress)
            if failure is not None and is_new is None:
                is_expired = failure.code == "task_not_found"
                return Attempt(task_id, part.number, {}, failure, not is_expired)
            if failure is not None and not report.get("receipt"):
                # The executor may still deliver; a retry must not be paid in addition.
                response = await self._call("task_abandon", {"task_id": task_id})
                if response["has_receipt"]:
                    report, failure = await self._submit(params, on_progress)
        return Attempt(task_id, part.number, report, failure, bool(is_new))

    async def _submit(
        self, params: Response, on_progress: Progress
    ) -> tuple[Response, Failure | None]:
        try:
            report = await self._node.call(
                "job_submit", params, timeout_s=MAX_JOB_S, on_progress=on_progress
            )
        except ControlError as exc:
            match exc.data:
                case {"task": {"outcome": "ok"}, "receipt": {"verified": True}}:
                    # Only the payment failed, and the node retries it.
                    return exc.data, None
            return exc.data, exc.reported
        return report, None

    async def _call(self, method: str, params: Response) -> Response:
        return await self._node.call(method, params, timeout_s=REQUEST_TIMEOUT_S)


async def _retry_while_restarting(call: Callable[[], Awaitable[_Result]]) -> _Result:
    until_s = 0.0
    while True:
        started_s = time.monotonic()
        try:
            return await call()
        except NodeNotRunningError as exc:
            # A call that connected, and then lost the node, starts a new timeout.
            if not until_s or not isinstance(exc.__cause__, _NOT_LISTENING):
                until_s = time.monotonic() + RESTART_TIMEOUT_S
            elif started_s >= until_s:
                raise
        await asyncio.sleep(RECONNECT_INTERVAL_S)


@contextmanager
def _as_file(data: Path | bytes) -> Iterator[Path]:
    if isinstance(data, Path):
        yield data
        return
    with tempfile.NamedTemporaryFile(prefix="zerostate-input-") as file:
        file.write(data)
        file.flush()
        yield Path(file.name)
