import hashlib
from types import SimpleNamespace

import pytest
import trio

from zerostate.errors import (
    PeerLostError,
    PeerUnreachableError,
    WireError,
)
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.submission import MAX_TASK_BYTES
from zerostate.node.task.transfer import (
    CHUNK_BYTES,
    MAX_NAMES_BYTES,
    MAX_UNCHUNKED_OUTPUT_BYTES,
    RECONNECT_GRACE_S,
    OutputAssembler,
    fetch_input,
    input_for,
    split_result,
)

REQUESTER = PeerId("requester")


def random_bytes(size_bytes, seed=0):
    """Return pseudo-random bytes, so that no two chunks are equal."""
    return hashlib.shake_128(bytes([seed])).digest(size_bytes)


class Requester:
    """Serves `responses` in order, then chunks of `files`."""

    def __init__(self, module, task_input, *responses):
        self.files = SimpleNamespace(module=module, input=task_input)
        self.responses = list(responses)
        self.offsets = []
        self.reconnects = True

    async def request(self, peer_id, message_type, body, *, timeout_s):
        assert (peer_id, message_type) == (REQUESTER, "task_accept")
        accept = pb.TaskAccept.FromString(body)
        self.offsets.append(accept.offset)
        if self.responses:
            response = self.responses.pop(0)
            if isinstance(response, Exception):
                raise response
            return response.SerializeToString()
        return input_for(accept, self.files).SerializeToString()

    def connected(self):
        return {REQUESTER} if self.reconnects else set()

    async def wait_here(self, _peer_id):
        if not self.reconnects:
            await trio.sleep_forever()

    @property
    def dht(self):
        return self

    async def find_peer(self, _peer_id):
        return []

    async def fetch(self, **sizes):
        request = pb.TaskRequest(
            task_id="task-1",
            module_bytes=sizes.get("module_bytes", len(self.files.module)),
            input_bytes=sizes.get("input_bytes", len(self.files.input)),
        )
        return await fetch_input(self, REQUESTER, request)


@pytest.mark.parametrize(
    ("module_bytes", "input_bytes", "messages"),
    [
        (3, 0, 1),
        (CHUNK_BYTES // 2, CHUNK_BYTES // 2, 1),
        (CHUNK_BYTES, 1, 2),
        (3, 2 * CHUNK_BYTES, 3),
        (2 * CHUNK_BYTES + 5, CHUNK_BYTES + 7, 5),
        (0, CHUNK_BYTES + 1, 2),
        (CHUNK_BYTES + 1, 0, 2),
    ],
)
async def test_module_and_input_round_trip(module_bytes, input_bytes, messages):
    files = random_bytes(module_bytes), random_bytes(input_bytes, seed=1)
    requester = Requester(*files)
    assert await requester.fetch() == files
    assert len(requester.offsets) == messages


@pytest.mark.parametrize("error", [PeerLostError, PeerUnreachableError])
async def test_chunk_is_requested_again_after_reconnect(error, autojump_clock):
    files = b"", random_bytes(2 * CHUNK_BYTES + 1)
    first = pb.TaskInput(piece=files[1][:CHUNK_BYTES])
    requester = Requester(*files, first, error("gone"), error("still gone"))

    assert await requester.fetch() == files
    assert requester.offsets == [0, *[CHUNK_BYTES] * 3, 2 * CHUNK_BYTES]


async def test_fetch_fails_if_requester_does_not_reconnect(autojump_clock):
    first = pb.TaskInput(piece=random_bytes(CHUNK_BYTES))
    requester = Requester(
        b"", random_bytes(CHUNK_BYTES + 1), first, PeerLostError("gone")
    )
    requester.reconnects = False

    with pytest.raises(PeerLostError, match="gone"):
        await requester.fetch()
    assert trio.current_time() >= RECONNECT_GRACE_S


async def test_fetch_accepts_unchunked_response():
    files = random_bytes(3 * CHUNK_BYTES), random_bytes(CHUNK_BYTES, seed=1)
    unchunked = pb.TaskInput(module=files[0], input=files[1])
    assert await Requester(*files, unchunked).fetch() == files


@pytest.mark.parametrize("piece", [b"", b"1234567890"])
async def test_chunk_with_invalid_size_is_rejected(piece):
    responses = pb.TaskInput(piece=b"12"), pb.TaskInput(piece=piece)
    with pytest.raises(WireError, match=f"chunk size {len(piece)} at offset 2 of 5"):
        await Requester(b"", b"", *responses).fetch(module_bytes=5)


async def test_oversized_task_is_not_fetched():
    requester = Requester(b"", b"", pb.TaskInput(piece=b"12"))
    with pytest.raises(WireError, match=f"the limit is {MAX_TASK_BYTES}"):
        await requester.fetch(input_bytes=MAX_TASK_BYTES + MAX_NAMES_BYTES + 1)
    assert requester.offsets == [0]


def test_offset_past_end_is_rejected():
    files = SimpleNamespace(module=random_bytes(CHUNK_BYTES + 1), input=b"")
    with pytest.raises(WireError, match="is out of range"):
        input_for(pb.TaskAccept(in_pieces=True, offset=CHUNK_BYTES + 1), files)


@pytest.mark.parametrize(("outcome", "name"), [("ok", "output"), ("trap", "stdout")])
@pytest.mark.parametrize(
    "size",
    [0, MAX_UNCHUNKED_OUTPUT_BYTES, MAX_UNCHUNKED_OUTPUT_BYTES + 1, 9 * CHUNK_BYTES],
)
def test_output_round_trips(outcome, name, size):
    data = random_bytes(size)
    result = pb.TaskResult(outcome=outcome, receipt=b"receipt", **{name: data})
    *pieces, last = split_result(result)
    if size <= MAX_UNCHUNKED_OUTPUT_BYTES:
        assert not pieces
    else:
        assert all(piece.ByteSize() < CHUNK_BYTES + 100 for piece in (*pieces, last))

    output = OutputAssembler(size)
    assert [output.add(piece) for piece in pieces for _ in "12"] == [
        True,
        False,
    ] * len(pieces)
    output.complete(last)
    assert (getattr(last, name), last.receipt) == (data, b"receipt")


def test_output_chunks_must_be_ordered_and_within_limit():
    output = OutputAssembler(CHUNK_BYTES)
    with pytest.raises(WireError, match="chunk offset 1; expected 0"):
        output.add(pb.TaskResult(offset=1, output=b"2"))
    with pytest.raises(WireError, match="received 0 of 1 bytes"):
        output.complete(pb.TaskResult(offset=1))
    piece = random_bytes(CHUNK_BYTES)
    with pytest.raises(WireError, match="output exceeds the limit"):
        while output.add(pb.TaskResult(offset=output.size_bytes, output=piece)):
            pass
    assert output.size_bytes == CHUNK_BYTES + MAX_NAMES_BYTES
