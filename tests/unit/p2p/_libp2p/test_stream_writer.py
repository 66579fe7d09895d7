"""The fast path for Yamux writes: framing and flow control."""

import random

import pytest
import trio
from libp2p.security.noise.io import MAX_PLAINTEXT_LENGTH
from libp2p.stream_muxer.exceptions import MuxedStreamError
from libp2p.stream_muxer.yamux.yamux import HEADER_SIZE, YamuxStream
from trio.testing import wait_all_tasks_blocked

from zerostate.p2p._libp2p.stream_writer import WINDOW_TIMEOUT_S, write_directly


class Connection:
    """Stub that accepts only every second frame without blocking."""

    def __init__(self, window_bytes):
        self.frames = []
        self.stream = YamuxStream(1, self, is_initiator=True)
        self.stream.send_window = window_bytes
        write_directly(self.stream)

    def send_now(self, frame):
        if is_free := len(self.frames) % 2 == 0:
            self.frames.append(frame)
        return is_free

    async def _write_frame(self, frame):
        self.frames.append(frame)

    def sent(self):
        return b"".join(frame[HEADER_SIZE:] for frame in self.frames)


async def test_write_sends_frames_that_fit_in_one_noise_packet():
    data = random.Random(1).randbytes(300_000)
    connection = Connection(len(data) + 7)
    await connection.stream.write(data)
    assert connection.sent() == data
    assert connection.stream.send_window == 7
    assert max(map(len, connection.frames)) <= MAX_PLAINTEXT_LENGTH


async def test_write_resumes_at_a_window_update_without_polling(autojump_clock):
    connection = Connection(2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.stream.write, b"abcde")
        await wait_all_tasks_blocked()
        assert connection.sent() == b"ab"
        async with connection.stream.window_lock:
            connection.stream.send_window += 3
    assert (connection.sent(), trio.current_time()) == (b"abcde", 0)


@pytest.mark.parametrize("is_closed", [False, True])
async def test_write_without_window_fails(autojump_clock, is_closed):
    connection = Connection(0)
    connection.stream.closed = is_closed
    with pytest.raises(MuxedStreamError):
        await connection.stream.write(b"a")
    assert (trio.current_time() < WINDOW_TIMEOUT_S) == is_closed
