"""What a requester knows of a task, and what an executor's answer means for it."""

import hashlib
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Self, final

from zerostate.errors import (
    ERROR_CODES,
    BundleError,
    ExecutionError,
    ExecutorBusyError,
    PeerLostError,
    PeerUnreachableError,
    RemoteError,
    RequestTimeoutError,
    TaskDeadlineError,
    WorkerLostError,
    ZeroStateError,
)
from zerostate.evidence.receipt import Receipt, open_receipt
from zerostate.execution.bundle import unpack
from zerostate.execution.captured_output import NOTHING_PRINTED, Printed
from zerostate.execution.manifest import PriceTerms
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import Ending
from zerostate.units import Minor

PREVIEW_BYTES: Final = 256
"""How much of the output a report shows, in bytes."""

_SILENCE: Final = (PeerLostError, PeerUnreachableError, RequestTimeoutError)

_OWN_FAULT: Final = (ExecutorBusyError, WorkerLostError)
"""Failures that an executor signs for although the module is not to blame."""


@dataclass(frozen=True, slots=True)
class PaymentReport:
    """One payment, as its payer verified it."""

    channel_id: ChannelId
    amount: int
    nonce: int
    verified: bool


@final
@dataclass(frozen=True, slots=True)
class Owed:
    """What a task costs that was done."""

    task_id: TaskId
    executor: PeerId
    receipt: bytes
    """Sealed, as it came."""

    said: Receipt
    """What the receipt says."""

    due: Minor
    """By the terms, for what the receipt says."""

    max_total: Minor
    """Most that the task may cost."""

    @classmethod
    def by(cls, receipt: bytes, terms: PriceTerms, said: Receipt | None = None) -> Self:
        """Return what a task costs.

        Args:
            receipt: Sealed, and found to prove its task: it is not judged again.
            terms: What the task costs by.
            said: What the receipt says, if it was opened before.

        Raises:
            EvidenceError: It is no receipt, or nobody has signed it.
        """
        said = said or open_receipt(receipt)
        due = terms.price(said.fuel_used, said.outcome)
        most = Minor(terms.max_total)
        return cls(said.task_id, said.executor, receipt, said, due, most)


@dataclass(slots=True)
class TaskReport:
    """Filled in while a task is under way; what is not known stays None."""

    task_id: TaskId
    trace_id: str = ""
    is_recorded: bool = False
    """Whether the trace is, and can be looked at."""
    outcome: str | None = None
    """``ok``, or the code of the error."""
    executor: PeerId | None = None
    program: str | None = None
    """Name of the module, as the manifest has it."""
    output: bytes | None = None
    has_files: bool = False
    """Whether the output is a bundle of standard output and files."""
    receipt: Receipt | None = None
    receipt_verified: bool = False
    """Whether the receipt proves this very task, recomputed from its signed bytes."""
    owed: Owed | None = None
    """What its executor is to be paid; None as long as no receipt proves the task."""
    witness: PeerId | None = None
    """A peer without a part in the task that has signed that it saw the receipt."""
    kept_in: Path | None = None
    """Where receipt, manifest and output are; see `zerostate.node.storage.archive`."""
    printed: Printed = NOTHING_PRINTED
    payment: PaymentReport | None = None
    is_outstanding: bool = False
    """Whether an executor has accepted the task and may still send its result."""
    error_code: str | None = None
    error_message: str = ""
    error_hint: str | None = None

    def fail(self, failure: ZeroStateError) -> None:
        """Say why the task failed."""
        self.error_code = getattr(failure, "remote_code", failure.code)
        self.error_message = str(failure)
        self.error_hint = failure.hint

    def in_short(self) -> dict[str, object]:
        """Return what a list of tasks shows of it."""
        return {
            "program": self.program,
            "executor": self.executor,
            "price": None if self.receipt is None else self.receipt.price,
        }

    def as_json(self) -> dict[str, object]:
        """Return the report as the control API gives it."""
        output, stream, files = self.output, self.output, None
        if self.has_files and output is not None:
            with suppress(BundleError):
                bundle = unpack(output)
                stream = bytes(bundle.stream[:PREVIEW_BYTES])
                files = {name: len(data) for name, data in bundle.files.items()}
        return {
            "trace_id": self.trace_id,
            "task": {
                "id": self.task_id,
                "program": self.program,
                "outcome": self.outcome or self.error_code,
                "executor": self.executor,
                "output_sha256": _sha256(output),
                "output_bytes": None if output is None else len(output),
                "output_preview": _preview(stream),
                "files": files,
                **self.printed.as_json(),
                "kept_in": None if self.kept_in is None else str(self.kept_in),
            },
            "receipt": self._receipt_json(),
            "payment": asdict(self.payment) if self.payment else None,
        }

    def _receipt_json(self) -> dict[str, object] | None:
        if self.receipt is None:
            return None
        return {
            **asdict(self.receipt),
            "verified": self.receipt_verified,
            "witness": self.witness,
        }


def _sha256(output: bytes | None) -> str | None:
    return None if output is None else hashlib.sha256(output).hexdigest()


def _preview(output: bytes | None) -> str | None:
    if output is None:
        return None
    return output[:PREVIEW_BYTES].decode("utf-8", errors="replace")


def failure_of(result: pb.TaskResult) -> ZeroStateError:
    """Return the error of our own tree that the executor named."""
    cls = next(
        (sub for sub in ExecutionError.__subclasses__() if sub.code == result.outcome),
        None,
    )
    if cls is None:
        return RemoteError(known_code(result.outcome), result.message)
    error = cls(result.message)
    error.receipt = result.receipt or None
    return error


def known_code(code: str) -> str:
    """Return `code`, which becomes an attribute's value, if it is one of ours."""
    return code if code in ERROR_CODES else RemoteError.code


def ending_of(failure: ZeroStateError | None, *, is_proved: bool) -> Ending:
    """Return how a task ended that an executor had accepted.

    Args:
        failure: Why it did not end well, None if it did.
        is_proved: Whether a receipt proves what came of it.
    """
    if isinstance(failure, _SILENCE):
        return "lost"
    if isinstance(failure, TaskDeadlineError):
        return "late"
    if not is_proved or isinstance(failure, _OWN_FAULT):
        return "failed"
    return "completed"


def is_silence(failure: ZeroStateError) -> bool:
    """Whether `failure` is that nobody answered, not that somebody declined."""
    return isinstance(failure, _SILENCE)


def went_away(failure: ZeroStateError) -> bool:
    """Whether an executor that had accepted a task is gone, or takes us for gone."""
    if isinstance(failure, RemoteError):
        return failure.remote_code == PeerLostError.code
    return is_silence(failure)
