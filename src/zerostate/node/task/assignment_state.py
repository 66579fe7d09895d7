"""The state of one task on one executor."""

from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate.errors import (
    ManifestError,
    NotAMemberError,
    StoreUnavailableError,
    TaskEndedError,
)
from zerostate.execution.config import MAX_COMPILE_TIMEOUT_S
from zerostate.execution.rerun import DETERMINISTIC
from zerostate.guild import Membership
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.submission import TaskFiles
from zerostate.node.task.content_cache import shared_ranges, without_ranges
from zerostate.node.task.transfer import (
    OutputAssembler,
    input_for,
)

COMPILING: Final = "compiling the module"


@final
@dataclass(slots=True)
class Assignment:
    """State of a task between its request to one executor and the arrival of the result."""

    files: TaskFiles
    """The task, with the agreed price in its manifest."""

    expected: ExpectedTask
    """The values that the receipt must match."""

    offered_s: float = field(default_factory=trio.current_time)
    """Time of the request, before which the executor cannot have started."""

    is_accepted: bool = False
    is_being_accepted: bool = False
    """Whether an acceptance has arrived, even if it is not persisted yet."""
    accept_error: ManifestError | StoreUnavailableError | None = None
    """The reason for rejecting the acceptance, in which case no input was sent."""

    responded: trio.Event = field(default_factory=trio.Event)
    """Set when the executor accepts or declines."""

    returned: trio.Event = field(default_factory=trio.Event)
    """Set when a disconnected executor reports back with the task or its result."""

    heard: trio.Event = field(default_factory=trio.Event)
    """Set by each probe or output chunk; replaced after a disconnect."""

    ended: trio.Event = field(default_factory=trio.Event)
    result: pb.TaskResult | None = None

    is_persisted: bool = True
    """Whether the result was persisted. If not, the executor must resend it."""

    taken: trio.Event = field(default_factory=trio.Event)
    """Set when the result has been processed or the assignment is released."""

    is_rejected: bool = False
    """Whether the result failed a spot check."""

    needs_replacement: bool = False
    """Whether the task failed in a way that reassigning it may overcome."""

    may_retry: bool = False
    """Whether the limits on attempts allow another executor."""

    has_failed: bool = False
    """Whether the executor, rather than the module, caused a failure."""

    workers: int = 0
    """The executor's number of workers; 0 until it has accepted."""

    cached: list[pb.Range] = field(default_factory=list)
    """The ranges that the executor already has."""

    uncached: TaskFiles = field(init=False)
    """The module and input without `cached`."""

    @property
    def executor(self) -> PeerId:
        return self.expected.executor

    @property
    def manifest(self) -> bytes:
        """The signed manifest, as sent to the executor."""
        return self.expected.manifest

    output: OutputAssembler = field(init=False)

    sent_bytes: int = 0
    """Bytes of module and input that the executor has fetched in chunks."""

    last_progress_s: float = 0.0
    """Time at which the last input or output chunk was transferred."""

    is_compiling: bool = False
    """Whether the executor last reported that it is compiling the module."""

    compiled_s: float | None = None
    """Time at which compilation ended, or by which it must end."""

    is_backup: bool = False

    rival: "Assignment | None" = field(default=None, repr=False, compare=False)
    """The task's other assignment while it has a backup."""

    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Cancelled when the task is left to the rival."""

    claimed_s: float | None = None
    """Time from which the task accepts only this executor's result."""

    def __post_init__(self) -> None:
        self.uncached = self.files
        self.output = OutputAssembler(self.files.manifest.limits.output_bytes)

    @property
    def is_transferring(self) -> bool:
        """Whether a chunked transfer of the input or output is in progress."""
        is_sending = 0 < self.sent_bytes < self.uncached.size_bytes
        return is_sending or self.output.size_bytes > 0

    @property
    def deadline_start_s(self) -> float:
        return max(self.last_progress_s, self.compiled_s or 0.0)

    def hear(self, piece: pb.TaskResult) -> None:
        """Record a probe or chunk. Compilation suspends the deadline once, for a limited time."""
        self.heard.set()
        self.is_compiling = piece.is_compiling
        if self.is_compiling and self.compiled_s is None:
            self.compiled_s = trio.current_time() + MAX_COMPILE_TIMEOUT_S
        elif not self.is_compiling and self.compiled_s is not None:
            self.compiled_s = min(self.compiled_s, trio.current_time())

    def request(self, root_span_id: int = 0) -> pb.TaskRequest:
        files, expected = self.files, self.expected
        return pb.TaskRequest(
            task_id=expected.task_id,
            guild_id=expected.guild_id,
            manifest=expected.manifest,
            module_sha256=bytes.fromhex(files.manifest.module_sha256),
            input_sha256=files.input_sha256,
            module_bytes=len(files.module),
            input_bytes=len(files.input),
            trace_id=expected.trace_id,
            asks_again=True,
            shared=shared_ranges(files),
            is_backup=self.is_backup,
            root_span_id=root_span_id,
        )

    def next_input(self, accept: pb.TaskAccept) -> pb.TaskInput:
        if (cached := list(accept.cached)) != self.cached:
            self.uncached = without_ranges(self.files, cached)
            self.cached = cached
        piece = input_for(accept, self.uncached)
        size_bytes = len(piece.piece)  # Each access makes a copy.
        if accept.offset >= self.sent_bytes and size_bytes:
            # Repeated requests for the same chunk must not extend the deadline.
            self.sent_bytes = accept.offset + size_bytes
            self.last_progress_s = trio.current_time()
        return piece

    def receive(self, result: pb.TaskResult) -> bool:
        """Record a result, chunk or probe; return False if it is a duplicate."""
        is_duplicate = self.result is not None
        if result.is_piece:
            self.hear(result)
            is_duplicate = is_duplicate or not self.output.add(result)
            if not is_duplicate and result.output:
                self.last_progress_s = trio.current_time()
        elif not is_duplicate:
            self.output.complete(result)
            self.result = result
            self.responded.set()
            self.ended.set()
        return not is_duplicate

    def back_up(self, original: "Assignment | None") -> None:
        """Become the rival of `original`, or raise `TaskEndedError` if it is too late."""
        if original is None or original.claimed_s is not None:
            raise TaskEndedError("the task no longer needs a backup")
        self.is_backup, self.may_retry = True, original.may_retry
        self.rival, original.rival = original, self

    def claim(self, result: pb.TaskResult) -> None:
        """Decide between the rivals when one announces or starts to send its result.

        The first wins, unless it reports a failure that the other may not have.

        Raises:
            NotAMemberError: The rival has won.
        """
        is_probe = result.is_piece and not (result.outcome or result.output)
        has_finished = self.is_accepted and not is_probe
        if has_finished and self.claimed_s is None and not self.scope.cancel_called:
            rival = self.rival
            is_signed = result.is_piece or result.receipt
            is_final = is_signed and result.outcome in ("", *DETERMINISTIC)
            if rival and rival.is_contending and not is_final:
                self.has_failed = True
                self.scope.cancel()
            else:
                self.claimed_s = trio.current_time()
                if rival is not None:
                    rival.scope.cancel()
        if self.is_accepted and self.scope.cancel_called:
            raise NotAMemberError("another executor has taken over the task")

    @property
    def is_contending(self) -> bool:
        return self.is_accepted and not self.scope.cancel_called

    async def wait_persisted(self) -> None:
        """Wait until the result may be acknowledged, which makes the executor delete it.

        Raises:
            NotAMemberError: The result is rejected.
            StoreUnavailableError: The executor must resend it.
        """
        await self.taken.wait()
        if self.is_rejected:
            raise NotAMemberError("the result failed a spot check")
        if not self.is_persisted:
            raise StoreUnavailableError("failed to store the result; resend it")

    def transfer(self) -> str | None:
        if self.is_compiling and self.result is None:
            return COMPILING
        total_bytes = self.uncached.size_bytes
        if self.output.size_bytes:
            return f"{self.output.size_bytes / (1 << 20):.0f} MiB of output received"
        if not 0 < self.sent_bytes < total_bytes:
            return None
        return f"{self.sent_bytes >> 20} of {total_bytes >> 20} MiB sent"


@final
@dataclass(frozen=True, slots=True)
class AcceptedTask:
    guild: Membership | None
    """None if the task was accepted before the node restarted."""
    assignment: Assignment
