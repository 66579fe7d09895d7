"""What a task takes and gives, in pieces that each fit into one message.

The executor asks for the next piece of the input, and sends the next one of the output,
when the one before has arrived: a slow peer holds up nobody else, and only what has
arrived takes memory. Peers that do not know pieces send and get all in one message.
"""

import logging
from typing import Final, TypeVar, final

import trio
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtobufMessage

from zerostate.errors import (
    MessageTooLargeError,
    PeerLostError,
    PeerUnreachableError,
    WireError,
    ZeroStateError,
)
from zerostate.execution.manifest import MAX_OUTPUT_BYTES
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.submission import MAX_TASK_BYTES, TaskFiles
from zerostate.p2p import PeerNode

PIECE_BYTES: Final = 1 << 20
"""Largest piece, in bytes (1 MiB). Behind it on the same connection wait pings."""

PIECE_TIMEOUT_S: Final = 30.0
"""Longest wait for one piece, in seconds: 1 MiB at 0.3 Mbit/s."""

MAX_WHOLE_BYTES: Final = 15 << 20
"""Most that a peer without pieces gets, in bytes: a message has at most 16 MiB."""

MAX_UNSPLIT_BYTES: Final = 8 << 20
"""Largest output that is sent in one message, in bytes: the most that the first peers let a task
put out."""

MAX_NAMES_BYTES: Final = 16 << 20
"""Most that a bundle of files has beside their contents, in bytes."""

GONE_AFTER_S: Final = 1.0
"""From a broken stream until it is known that its peer is gone, in seconds."""

REACH_S: Final = 20.0
"""Longest search for a peer that is not connected, in seconds."""

RETURN_S: Final = 30.0
"""How long the rest of a transfer waits for a peer that went away, in seconds: a connection
that breaks is there again within a few, and a peer that has ended does not come back."""

_Body = TypeVar("_Body", bound=ProtobufMessage)

_logger: Final = logging.getLogger("zerostate.node")


def parse(kind: type[_Body], data: bytes) -> _Body:
    """Return what a peer has sent as a message of that kind.

    Raises:
        WireError: It is no such message.
    """
    try:
        return kind.FromString(data)
    except DecodeError as exc:
        raise WireError(f"not a {kind.__name__} message") from exc


def input_for(accept: pb.TaskAccept, files: TaskFiles) -> pb.TaskInput:
    """Return what an executor gets that asks for module and input, or for a piece.

    Raises:
        MessageTooLargeError: It knows no pieces, and this takes some.
        WireError: There is no such piece.
    """
    module, task_input, offset = files.module, files.input, accept.offset
    total_bytes = len(module) + len(task_input)
    if total_bytes <= (PIECE_BYTES if accept.in_pieces else MAX_WHOLE_BYTES):
        return pb.TaskInput(module=module, input=task_input)
    if not accept.in_pieces:
        raise MessageTooLargeError(
            f"module and input have {total_bytes} bytes; without in_pieces the limit is"
            f" {MAX_WHOLE_BYTES}"
        )
    if offset >= total_bytes:
        raise WireError(f"no piece begins at {offset} of {total_bytes} bytes")
    # A piece has bytes of one of the two, so that neither has to be copied out of both.
    data = module if offset < len(module) else task_input
    start = offset if data is module else offset - len(module)
    return pb.TaskInput(piece=data[start : start + PIECE_BYTES])


async def fetch_input(
    peers: PeerNode, requester: PeerId, request: pb.TaskRequest
) -> tuple[bytes, bytes]:
    """Accept a task; return its module and input. Their hashes are not checked.

    Raises:
        P2PError: The requester does not answer, or does not want the task any more.
        WireError: It sends something else.
    """
    total_bytes = request.module_bytes + request.input_bytes
    ask = _ask_patiently if total_bytes > PIECE_BYTES else _ask
    first = await ask(peers, requester, request.task_id, 0)
    if not first.piece:
        return first.module, first.input
    if total_bytes > MAX_TASK_BYTES + MAX_NAMES_BYTES:
        raise WireError(f"a task of {total_bytes} bytes; the limit is {MAX_TASK_BYTES}")
    _logger.info("%s: fetching %d MiB", request.task_id, total_bytes >> 20)
    piece, offset = first.piece, 0
    whole: list[bytes] = []
    for size_bytes in (request.module_bytes, request.input_bytes):
        pieces: list[bytes] = []
        end = offset + size_bytes
        while offset < end:
            if not piece:
                reply = await _ask_patiently(peers, requester, request.task_id, offset)
                piece = reply.piece
            if not 0 < len(piece) <= end - offset:
                raise WireError(f"a piece of {len(piece)} bytes at {offset} of {end}")
            pieces.append(piece)
            offset += len(piece)
            piece = b""
        whole.append(b"".join(pieces))
    _logger.info("%s: all %d MiB are here", request.task_id, total_bytes >> 20)
    module, task_input = whole
    return module, task_input


async def _ask_patiently(
    peers: PeerNode, requester: PeerId, task_id: str, offset: int
) -> pb.TaskInput:
    """Ask for a piece, again if the connection breaks and comes back."""
    while True:
        try:
            return await _ask(peers, requester, task_id, offset)
        except (PeerLostError, PeerUnreachableError):
            # A stream breaks a moment before its peer is gone.
            await trio.sleep(GONE_AFTER_S)
            if not await is_back(peers, requester):
                raise


async def _ask(
    peers: PeerNode, requester: PeerId, task_id: str, offset: int
) -> pb.TaskInput:
    accept = pb.TaskAccept(task_id=task_id, in_pieces=True, offset=offset)
    reply = await peers.request(
        requester,
        "task_accept",
        accept.SerializeToString(),
        timeout_s=PIECE_TIMEOUT_S,
    )
    return parse(pb.TaskInput, reply)


def split_result(result: pb.TaskResult) -> list[pb.TaskResult]:
    """Return the messages that bring `result`: pieces of its output, and then the rest.

    The output is `output` or, of a task that failed, `stdout`. Up to `MAX_UNSPLIT_BYTES`
    of it there is one message, as peers without pieces expect.
    """
    name = "output" if result.outcome == "ok" else "stdout"
    data: bytes = getattr(result, name)
    if len(data) <= MAX_UNSPLIT_BYTES:
        return [result]
    last = len(data) - 1 - (len(data) - 1) % PIECE_BYTES
    parts = [
        pb.TaskResult(
            task_id=result.task_id,
            output=data[start : start + PIECE_BYTES],
            offset=start,
            is_piece=True,
        )
        for start in range(0, last, PIECE_BYTES)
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
class OutputPieces:
    """Puts the output together again."""

    def __init__(self, max_bytes: int = MAX_OUTPUT_BYTES) -> None:
        self._max_bytes = max_bytes + MAX_NAMES_BYTES
        self._pieces: list[bytes] = []
        self.size_bytes: int = 0
        """What is here so far."""

    def add(self, piece: pb.TaskResult) -> bool:
        """Take the next piece; return whether it was new.

        Raises:
            WireError: It is not the next one, or more than the task may put out.
        """
        if piece.offset < self.size_bytes:
            return False
        data = piece.output
        if piece.offset > self.size_bytes:
            raise WireError(
                f"a piece at {piece.offset}; {self.size_bytes} bytes are here"
            )
        if self.size_bytes + len(data) > self._max_bytes:
            raise WireError(f"more output than the {self._max_bytes} bytes allowed")
        self._pieces.append(data)
        self.size_bytes += len(data)
        return True

    def complete(self, result: pb.TaskResult) -> None:
        """Put the pieces before the part of the output that `result` has.

        Raises:
            WireError: A piece is missing.
        """
        if result.offset != self.size_bytes:
            raise WireError(f"{self.size_bytes} of {result.offset} bytes are here")
        if self._pieces:
            name = "output" if result.outcome == "ok" else "stdout"
            self._pieces.append(getattr(result, name))
            setattr(result, name, b"".join(self._pieces))
            self._pieces.clear()


async def reach(peers: PeerNode, peer_id: PeerId) -> None:
    """Connect with a peer if it can be found; the next request to it fails if not."""
    if peer_id in peers.connected():
        return
    with trio.move_on_after(REACH_S):
        try:
            addresses = await peers.dht.find_peer(peer_id)
        except ZeroStateError as exc:
            _logger.debug("%s is not found: %s", peer_id, exc)
            return
        for address in addresses:
            try:
                await peers.connect(address)
            except (ZeroStateError, ValueError) as exc:
                _logger.debug("%s is not at %s: %s", peer_id, address, exc)
            else:
                return


async def is_back(peers: PeerNode, peer_id: PeerId) -> bool:
    """Look for a peer that went away in the middle of a transfer; return whether it is back.

    Takes at most `RETURN_S`.
    """
    with trio.move_on_after(RETURN_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reach, peers, peer_id)
            await peers.wait_here(peer_id)
            nursery.cancel_scope.cancel()
    return peer_id in peers.connected()
