"""The state of one task on one executor."""

from dataclasses import dataclass, field
from typing import final

import trio

from zerostate.errors import (
    ManifestError,
    NotAMemberError,
    StoreUnavailableError,
)
from zerostate.execution.config import MAX_COMPILE_TIMEOUT_S
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.submission import TaskFiles
from zerostate.node.task.transfer import (
    OutputAssembler,
)


@final
@dataclass(slots=True)
class Assignment:
    """State of a task between its request to one executor and the arrival of the result."""

    files: TaskFiles
    """The task, with the agreed price in its manifest."""

    expected: ExpectedTask
    """The values that the receipt must match."""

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
    """The executor's number of workers; 0 if it did not report one."""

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
            return "compiling the module"
        total_bytes = self.uncached.size_bytes
        if self.output.size_bytes:
            return f"{self.output.size_bytes / (1 << 20):.0f} MiB of output received"
        if not 0 < self.sent_bytes < total_bytes:
            return None
        return f"{self.sent_bytes >> 20} of {total_bytes >> 20} MiB sent"
