"""Requester-side task reports, and classification of executor failures."""

import hashlib
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final, Self, final

from zerostate._base.control_characters import escape
from zerostate.errors import (
    ERROR_CODES,
    BudgetExhaustedError,
    BundleError,
    ExecutionError,
    ExecutorBusyError,
    GuildEndedError,
    GuildNotFoundError,
    InputFileError,
    InvalidQueryError,
    NotReproducedError,
    PeerLostError,
    PeerUnreachableError,
    RemoteError,
    RequestTimeoutError,
    SpotCheckDisputeError,
    SpotCheckError,
    StoreUnavailableError,
    TaskDeadlineError,
    TaskInterruptedError,
    TaskNotFoundError,
    WorkerLostError,
    ZeroStateError,
)
from zerostate.evidence.receipt import Receipt, open_receipt
from zerostate.execution.bundle import unpack
from zerostate.execution.captured_output import NO_CAPTURED_OUTPUT, CapturedOutput
from zerostate.execution.manifest import PriceTerms
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.disk import fields_of
from zerostate.node.storage.history import AssignmentOutcome
from zerostate.units import Minor

PREVIEW_BYTES: Final = 256

MAX_MESSAGE_CHARS: Final = 1_000
"""Maximum length of an executor's message, enough for all problems of a manifest."""


_NO_RESPONSE_ERRORS: Final = (PeerLostError, PeerUnreachableError, RequestTimeoutError)

_DISCONNECT_CODES: Final = frozenset(
    {PeerLostError.code, GuildEndedError.code, GuildNotFoundError.code}
)
"""Failures with which an executor aborts a task after it has lost the requester."""

_EXECUTOR_FAULTS: Final = (ExecutorBusyError, WorkerLostError)
"""Failures that have a receipt but are caused by the executor, not the module."""

_REQUESTER_CODES: Final = frozenset(
    error.code
    for error in (
        BudgetExhaustedError,
        InputFileError,
        InvalidQueryError,
        NotReproducedError,
        SpotCheckDisputeError,
        SpotCheckError,
        TaskDeadlineError,
        TaskInterruptedError,
        TaskNotFoundError,
    )
)
"""Findings of the requester. By claiming one, an executor could stop a job or escape blame."""


@dataclass(frozen=True, slots=True)
class PaymentReport:
    """A payment and the payer's verification result."""

    channel_id: ChannelId
    amount: int
    nonce: int
    verified: bool


@final
@dataclass(frozen=True, slots=True)
class AmountDue:
    task_id: TaskId
    executor: PeerId
    receipt: bytes
    """The sealed receipt, as received."""

    parsed_receipt: Receipt

    due: Minor
    """Price under the agreed terms for the receipt's fuel and outcome."""

    max_total: Minor
    """The task's price cap."""

    @classmethod
    def by(
        cls, receipt: bytes, terms: PriceTerms, parsed_receipt: Receipt | None = None
    ) -> Self:
        """Compute the amount due for an already verified sealed `receipt` under `terms`.

        Pass the parsed receipt, if available, to avoid opening it again.

        Raises:
            EvidenceError: The receipt is malformed or unsigned.
        """
        parsed_receipt = parsed_receipt or open_receipt(receipt)
        due = terms.price(parsed_receipt.fuel_used, parsed_receipt.outcome)
        max_total = Minor(terms.max_total)
        return cls(
            parsed_receipt.task_id,
            parsed_receipt.executor,
            receipt,
            parsed_receipt,
            due,
            max_total,
        )


@final
@dataclass(frozen=True, slots=True)
class Mismatch:
    """An executor's result that another run did not match."""

    executor: PeerId
    reason: str


@final
@dataclass(frozen=True, slots=True)
class AcceptedCheck:
    """A re-execution by another executor, for which the requester pays."""

    receipt: Receipt
    is_confirmed: bool
    """Whether a second executor's result agreed with it."""

    def as_json(self) -> dict[str, object]:
        names = ("task_id", "trace_id", "executor", "price")
        return {name: getattr(self.receipt, name) for name in names}


@dataclass(slots=True)
class TaskReport:
    """The state of a task, filled in as it progresses. Unknown fields are None."""

    task_id: TaskId
    trace_id: str = ""
    is_recorded: bool = False
    outcome: str | None = None
    """``ok`` or an error code."""
    executor: PeerId | None = None
    program: str | None = None
    """Module name from the manifest."""
    output: bytes | None = None
    has_files: bool = False
    """Whether the output is a bundle of standard output and files."""
    receipt: Receipt | None = None
    receipt_verified: bool = False
    """Whether the signed receipt was verified against this task."""
    owed: AmountDue | None = None
    """The amount due to the executor; None until a receipt is verified."""
    witness: PeerId | None = None
    """The third-party peer that countersigned the receipt."""
    kept_in: Path | None = None
    """The task's directory in the archive; see `zerostate.node.storage.archive`."""
    printed: CapturedOutput = NO_CAPTURED_OUTPUT
    payment: PaymentReport | None = None
    is_outstanding: bool = False
    """Whether an executor has accepted the task and may still send its result."""
    is_in_job: bool = False
    spot_check: str | None = None
    """The verdict of the last spot check."""
    spot_check_reason: str = ""
    """Why that verdict is not ``confirmed``."""
    unchecked_reason: str = ""
    """Why the result was not checked, although no other of its executor has been."""
    mismatches: list[Mismatch] = field(default_factory=list)
    """The results that failed a spot check, and were not paid."""
    unreproduced: list[Mismatch] = field(default_factory=list)
    """Failures and prices that were not reproduced, but do not prove dishonesty."""
    checks: list[AcceptedCheck] = field(default_factory=list)
    moves: list[tuple[PeerId, PeerId]] = field(default_factory=list)
    """Each executor that lost the task, and the one that replaced it."""
    checked_task: TaskId | None = None
    """If this task is a check, the task whose result it checks."""
    error_code: str | None = None
    error_message: str = ""
    error_hint: str | None = None

    def fail(self, failure: ZeroStateError) -> None:
        self.error_code = getattr(failure, "remote_code", failure.code)
        self.error_message = str(failure)
        self.error_hint = failure.hint

    def summary(self) -> dict[str, object]:
        return {
            "program": self.program,
            "executor": self.executor,
            "price": None if self.receipt is None else self.receipt.price,
        }

    def as_json(self) -> dict[str, object]:
        output, stream, files = self.output, self.output, None
        if self.has_files and output is not None:
            with suppress(BundleError):
                bundle = unpack(output)
                stream = bytes(bundle.stream[:PREVIEW_BYTES])
                files = {name: len(data) for name, data in bundle.files.items()}
        check = {
            "verdict": self.spot_check or "undecided",
            "reason": self.spot_check_reason,
            "mismatches": [asdict(mismatch) for mismatch in self.mismatches],
            "checks": [accepted.as_json() for accepted in self.checks],
            "checked_task": self.checked_task,
        }
        unreproduced = [asdict(mismatch) for mismatch in self.unreproduced]
        moves = [{"from": lost, "to": other} for lost, other in self.moves]
        return {
            **({"moves": moves} if moves else {}),
            **({"unreproduced": unreproduced} if unreproduced else {}),
            **({"spot_check": check} if self.spot_check or self.checks else {}),
            **({"unchecked": self.unchecked_reason} if self.unchecked_reason else {}),
            "trace_id": self.trace_id,
            "task": {
                "id": self.task_id,
                "program": self.program,
                "outcome": self.outcome or self.error_code,
                "executor": self.executor,
                "output_sha256": self._output_sha256(),
                "output_bytes": None if output is None else len(output),
                "output_preview": _preview(stream),
                "files": files,
                **self.printed.as_json(),
                "kept_in": None if self.kept_in is None else str(self.kept_in),
            },
            "receipt": self._receipt_json(),
            "payment": fields_of(self.payment) if self.payment else None,
        }

    def _receipt_json(self) -> dict[str, object] | None:
        if self.receipt is None:
            return None
        return {
            **fields_of(self.receipt),
            "verified": self.receipt_verified,
            "witness": self.witness,
        }

    def _output_sha256(self) -> str | None:
        if self.output is None:
            return None
        if self.receipt is not None and self.receipt_verified:
            return self.receipt.output_sha256
        return hashlib.sha256(self.output).hexdigest()


def _preview(output: bytes | None) -> str | None:
    if output is None:
        return None
    return output[:PREVIEW_BYTES].decode("utf-8", errors="replace")


def failure_of(result: pb.TaskResult, executor: str = "the executor") -> ZeroStateError:
    """Convert an executor's failure result to the corresponding exception."""
    cls = next(
        (sub for sub in ExecutionError.__subclasses__() if sub.code == result.outcome),
        None,
    )
    message = result.message[:MAX_MESSAGE_CHARS]
    if cls is None:
        claim = f'{executor} reports "{escape(message)}"'
        return RemoteError(known_code(result.outcome), claim)
    error = cls(message)
    error.receipt = result.receipt or None
    return error


def is_disk_refusal(failure: BaseException) -> bool:
    """Return whether an executor, rather than this node, has a full or broken disk."""
    return getattr(failure, "remote_code", None) == StoreUnavailableError.code


def known_code(code: str) -> str:
    """Map a code that an executor may not claim to a generic one.

    The code becomes a span attribute, and decides whether a job retries the task.
    """
    is_allowed = code in ERROR_CODES and code not in _REQUESTER_CODES
    return code if is_allowed else RemoteError.code


def classify_outcome(
    failure: ZeroStateError | None, *, is_proved: bool
) -> AssignmentOutcome:
    """Classify the outcome of an accepted task for the executor history.

    `failure` is None on success, and `is_proved` is whether a receipt was verified.
    """
    if isinstance(failure, _NO_RESPONSE_ERRORS):
        return "lost"
    if isinstance(failure, TaskDeadlineError):
        return "late"
    if isinstance(failure, SpotCheckError):
        return "failed" if isinstance(failure, NotReproducedError) else "contradicted"
    if not is_proved or isinstance(failure, _EXECUTOR_FAULTS):
        return "failed"
    return "completed"


def is_no_response(failure: ZeroStateError) -> bool:
    """Return whether `failure` is a missing response rather than an explicit rejection."""
    return isinstance(failure, _NO_RESPONSE_ERRORS)


def is_disconnect(failure: ZeroStateError) -> bool:
    """Return whether the connection to an executor was lost, as detected by either side."""
    if isinstance(failure, RemoteError):
        return failure.remote_code in _DISCONNECT_CODES
    return is_no_response(failure)
