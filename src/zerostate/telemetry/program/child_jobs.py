"""The job that each forked child of a worker is running, in memory that they share.

If a child dies, the main process records its job. But the child may also end its own span,
for example on SIGTERM. Whichever comes first claims the job, so that it counts once.
"""

import hashlib
import mmap
import os
import struct
from typing import Final, NamedTuple, final

from opentelemetry.trace import Span

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.bits import DISCARDED, SAMPLED

MAX_CHILDREN: Final = 1024
"""Slots, chosen by process id. A job whose slot is overwritten may count twice."""

_KEY_BYTES: Final = 16
_TRACE_ID_BYTES: Final = 16
_MAX_TEXT_BYTES: Final = 255

_SLOT: Final = struct.Struct(f"<?{_KEY_BYTES}sQ{_TRACE_ID_BYTES}sQQ256p256p")
"""Whether the job is claimed, its key, and the fields of `ChildSpan`."""


class ChildSpan(NamedTuple):
    start_ns: int
    trace_id: int
    span_id: int
    parent_id: int
    name: str
    trace_state: str


@final
class ChildJobs:
    """The table of a worker, which must be created before its children."""

    def __init__(self) -> None:
        self._memory = mmap.mmap(-1, MAX_CHILDREN * _SLOT.size)

    def start(self, job_id: str, span: Span) -> None:
        """Note that this process runs a job in `span`."""
        offset, key = os.getpid() % MAX_CHILDREN * _SLOT.size, _key(job_id)
        if isinstance(span, RecordedSpan):
            state = span.trace_state.to_header() if span.trace_state else ""
            _SLOT.pack_into(
                self._memory,
                offset,
                False,
                key,
                span.start_time,
                span.trace_id.to_bytes(_TRACE_ID_BYTES),
                span.span_id,
                span.parent_id,
                span.name.encode(errors="replace"),
                state.encode() if len(state) <= _MAX_TEXT_BYTES else b"",
            )
            span.unfinished_children()[_Claim(self._memory, offset, key, span)] = 0
        elif not span.is_recording():
            # The sampler has decided, and the main process must not decide again.
            _SLOT.pack_into(self._memory, offset, True, key, 0, b"", 0, 0, b"", b"")

    def claim(self, job_id: str) -> tuple[bool, ChildSpan | None]:
        """Return whether the caller must record a lost job, and its span if that is known."""
        key = _key(job_id)
        attempts = [
            (fields[2], index, fields)
            for index, fields in enumerate(_SLOT.iter_unpack(self._memory[:]))
            if fields[1] == key
        ]
        if not attempts:
            return True, None
        start_ns, index, fields = max(attempts)
        is_claimed, _, _, trace_id, span_id, parent_id, name, state = fields
        if is_claimed:
            return False, None
        self._memory[index * _SLOT.size] = True
        texts = name.decode(errors="replace"), state.decode()
        return True, ChildSpan(
            start_ns, int.from_bytes(trace_id), span_id, parent_id, *texts
        )


@final
class _Claim:
    """The child's claim, which its span calls just before it ends."""

    def __init__(
        self, memory: mmap.mmap, offset: int, key: bytes, span: RecordedSpan
    ) -> None:
        self._memory, self._offset, self._key, self._span = memory, offset, key, span

    def end(self, _end_time: int, /) -> None:
        is_claimed, key, _, _, span_id, *_ = _SLOT.unpack_from(
            self._memory, self._offset
        )
        if (key, span_id) != (self._key, self._span.span_id):
            return  # another thread of this process has started a job
        if is_claimed:
            self._span.bits = self._span.bits & ~SAMPLED | DISCARDED
        self._memory[self._offset] = True


def _key(job_id: str) -> bytes:
    encoded = str(job_id).encode(errors="replace")
    return hashlib.blake2b(encoded, digest_size=_KEY_BYTES).digest()
