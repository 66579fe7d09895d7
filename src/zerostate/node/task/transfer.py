"""Chunked transfer of task input and output.

The executor requests the next input chunk, or sends the next output chunk, only after
the previous one has arrived. A slow peer therefore blocks no others, and only received
data uses memory. Peers without chunking support exchange everything in one message.
"""

import logging
from collections.abc import Sequence
from typing import Final, TypeVar, final

import trio
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtobufMessage

from zerostate.errors import (
    PeerLostError,
    PeerUnreachableError,
    WireError,
    ZeroStateError,
)
from zerostate.execution.manifest import MAX_OUTPUT_BYTES
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.submission import MAX_TASK_BYTES, TaskFiles
from zerostate.node.tracing import untraced
from zerostate.p2p import PeerNode

CHUNK_BYTES: Final = 1 << 20
"""Maximum chunk size. Pings on the same connection queue behind a chunk."""

CHUNK_TIMEOUT_S: Final = 30.0
"""Timeout per chunk: 1 MiB at 0.3 Mbit/s."""


MAX_UNCHUNKED_OUTPUT_BYTES: Final = 8 << 20
"""Maximum output sent in a single message, which is limited to 16 MiB."""

MAX_NAMES_BYTES: Final = 16 << 20
"""Maximum overhead of a file bundle, excluding file contents."""

DISCONNECT_DELAY_S: Final = 1.0
"""Delay between a broken stream and the detection of its peer's disconnect."""

LOOKUP_TIMEOUT_S: Final = 20.0
"""Timeout for locating and dialling a disconnected peer."""

RECONNECT_GRACE_S: Final = 30.0
"""How long an interrupted transfer waits for its peer to reconnect.

A dropped connection recovers within seconds, whereas a terminated peer never returns.
"""

DISCONNECT_GRACE_S: Final = 180.0
"""How long a running task survives without a connection to its requester.

It covers an outage of two minutes, plus the redial backoff.
"""

PROBE_INTERVAL_S: Final = 5.0
"""Interval at which an executor reports a task that has survived a disconnect."""

_Body = TypeVar("_Body", bound=ProtobufMessage)

_logger: Final = logging.getLogger("zerostate.node")


def parse(kind: type[_Body], data: bytes) -> _Body:
    """Parse a protobuf message of type `kind`, or raise `WireError`."""
    try:
        return kind.FromString(data)
    except DecodeError as exc:
        raise WireError(f"not a {kind.__name__} message") from exc


def input_for(accept: pb.TaskAccept, files: TaskFiles) -> pb.TaskInput:
    """Build the response to ``task_accept``: the entire module and input, or one chunk.

    Raises:
        WireError: The offset is out of range.
    """
    module, task_input, offset = files.module, files.input, accept.offset
    total_bytes = len(module) + len(task_input)
    if total_bytes <= CHUNK_BYTES:
        return pb.TaskInput(module=module, input=task_input)
    if offset >= total_bytes:
        raise WireError(
            f"chunk offset {offset} is out of range for {total_bytes} bytes"
        )
    # A chunk never spans the module and the input, which avoids concatenating them.
    data = module if offset < len(module) else task_input
    start = offset if data is module else offset - len(module)
    return pb.TaskInput(piece=data[start : start + CHUNK_BYTES])


async def fetch_input(
    peers: PeerNode,
    requester: PeerId,
    request: pb.TaskRequest,
    cached: Sequence[pb.Range] = (),
    *,
    workers: int = 0,
) -> tuple[bytes, bytes]:
    """Accept a task, and return its module and input without verifying their hashes.

    The `cached` ranges are omitted from both. `workers` is reported to the requester.

    Raises:
        P2PError: The requester did not respond, or withdrew the task.
        WireError: The response is invalid.
    """
    accept = pb.TaskAccept(
        task_id=request.task_id, in_pieces=True, cached=cached, workers=workers
    )
    sizes = [request.module_bytes, request.input_bytes]
    for shared in cached:
        sizes[shared.offset >= request.module_bytes] -= shared.size_bytes
    total_bytes = sum(sizes)
    fetch = _fetch_with_retry if total_bytes > CHUNK_BYTES else _fetch
    first = await fetch(peers, requester, accept)
    if not first.piece:
        return first.module, first.input
    if total_bytes > MAX_TASK_BYTES + MAX_NAMES_BYTES:
        raise WireError(
            f"task is too large: {total_bytes} bytes; the limit is {MAX_TASK_BYTES}"
        )
    _logger.info("%s: fetching %d MiB", request.task_id, total_bytes >> 20)
    piece, offset = first.piece, 0
    payloads: list[bytes] = []
    for size_bytes in sizes:
        pieces: list[bytes] = []
        end = offset + size_bytes
        while offset < end:
            if not piece:
                accept.offset = offset
                with untraced():
                    reply = await _fetch_with_retry(peers, requester, accept)
                piece = reply.piece
            if not 0 < len(piece) <= end - offset:
                raise WireError(
                    f"invalid chunk size {len(piece)} at offset {offset} of {end}"
                )
            pieces.append(piece)
            offset += len(piece)
            piece = b""
        payloads.append(b"".join(pieces))
    _logger.info("%s: received all %d MiB", request.task_id, total_bytes >> 20)
    module, task_input = payloads
    return module, task_input


async def _fetch_with_retry(
    peers: PeerNode, requester: PeerId, accept: pb.TaskAccept
) -> pb.TaskInput:
    """Request a chunk, retrying if the peer disconnects and reconnects."""
    while True:
        try:
            return await _fetch(peers, requester, accept)
        except (PeerLostError, PeerUnreachableError):
            # The stream breaks shortly before the disconnect is detected.
            await trio.sleep(DISCONNECT_DELAY_S)
            if not await wait_for_reconnect(peers, requester):
                raise


async def _fetch(
    peers: PeerNode, requester: PeerId, accept: pb.TaskAccept
) -> pb.TaskInput:
    reply = await peers.request(
        requester,
        "task_accept",
        accept.SerializeToString(),
        timeout_s=CHUNK_TIMEOUT_S,
    )
    return parse(pb.TaskInput, reply)


def split_result(result: pb.TaskResult) -> list[pb.TaskResult]:
    """Split `result` into output chunks, followed by a final message with the other fields.

    The chunked field is `output`, or `stdout` for a failed task. Up to
    `MAX_UNCHUNKED_OUTPUT_BYTES`, a single message is used.
    """
    name = "output" if result.outcome == "ok" else "stdout"
    data: bytes = getattr(result, name)
    if len(data) <= MAX_UNCHUNKED_OUTPUT_BYTES:
        return [result]
    last = len(data) - 1 - (len(data) - 1) % CHUNK_BYTES
    parts = [
        pb.TaskResult(
            task_id=result.task_id,
            output=data[start : start + CHUNK_BYTES],
            offset=start,
            is_piece=True,
        )
        for start in range(0, last, CHUNK_BYTES)
    ]
    rest = pb.TaskResult(
        task_id=result.task_id,
        outcome=result.outcome,
        message=result.message,
        receipt=result.receipt,
        stderr=result.stderr,
        offset=last,
    )
    setattr(rest, name, data[last:])
    return [*parts, rest]


@final
class OutputAssembler:
    def __init__(self, max_bytes: int = MAX_OUTPUT_BYTES) -> None:
        self._max_bytes = max_bytes + MAX_NAMES_BYTES
        self._pieces: list[bytes] = []
        self.size_bytes: int = 0

    def add(self, piece: pb.TaskResult) -> bool:
        """Append a chunk; return False if it is a duplicate.

        Raises:
            WireError: The chunk is out of order, or exceeds the output limit.
        """
        if piece.offset < self.size_bytes:
            return False
        data = piece.output
        if piece.offset > self.size_bytes:
            raise WireError(
                f"unexpected chunk offset {piece.offset}; expected {self.size_bytes}"
            )
        if self.size_bytes + len(data) > self._max_bytes:
            raise WireError(f"output exceeds the limit of {self._max_bytes} bytes")
        self._pieces.append(data)
        self.size_bytes += len(data)
        return True

    def complete(self, result: pb.TaskResult) -> None:
        """Prepend the chunks to the output in `result`, or raise `WireError` if any is missing."""
        if result.offset != self.size_bytes:
            raise WireError(
                f"incomplete output: received {self.size_bytes} of {result.offset} bytes"
            )
        if self._pieces:
            name = "output" if result.outcome == "ok" else "stdout"
            self._pieces.append(getattr(result, name))
            setattr(result, name, b"".join(self._pieces))
            self._pieces.clear()


async def try_connect(peers: PeerNode, peer_id: PeerId) -> None:
    """Look up and dial a peer, ignoring errors; the next request reports any failure."""
    if peer_id in peers.connected():
        return
    with trio.move_on_after(LOOKUP_TIMEOUT_S):
        try:
            addresses = await peers.dht.find_peer(peer_id)
        except ZeroStateError as exc:
            _logger.debug("lookup of %s failed: %s", peer_id, exc)
            return
        for address in addresses:
            try:
                await peers.connect(address)
            except (ZeroStateError, ValueError) as exc:
                _logger.debug("failed to dial %s at %s: %s", peer_id, address, exc)
            else:
                return


async def keep_dialling(peers: PeerNode, peer_id: PeerId) -> None:
    """Try to reconnect to a peer until it is connected.

    The dials are not traced: they repeat, and their failure is an effect of the disconnect.
    """
    while peer_id not in peers.connected():
        with untraced():
            await try_connect(peers, peer_id)
        with trio.move_on_after(PROBE_INTERVAL_S):
            await peers.wait_here(peer_id)


async def wait_for_reconnect(peers: PeerNode, peer_id: PeerId) -> bool:
    """Try to reconnect to a peer for up to `RECONNECT_GRACE_S`; return whether it is connected."""
    with trio.move_on_after(RECONNECT_GRACE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_dialling, peers, peer_id)
            await peers.wait_here(peer_id)
            nursery.cancel_scope.cancel()
    return peer_id in peers.connected()
