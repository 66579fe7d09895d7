"""Error translation when opening a libp2p stream fails."""

import pytest
from libp2p.host.exceptions import StreamFailure
from libp2p.stream_muxer.exceptions import MuxedStreamEOF

from zerostate.errors import PeerUnreachableError, ProtocolNotSpokenError
from zerostate.evidence.identity import Identity
from zerostate.p2p._libp2p.stream import open_stream

REMOTE = Identity(bytes([1]) * 32).peer_id


class FailingHost:
    """Host that is connected to every peer but fails to open any stream."""

    def __init__(self, failure):
        self.failure = failure

    def get_network(self):
        return self

    def get_connections(self, _peer_id):
        return [self]

    async def new_stream(self, _peer_id, _protocols):
        raise self.failure


@pytest.mark.parametrize(
    ("failure", "error"),
    [
        (MuxedStreamEOF("Stream closed"), PeerUnreachableError),
        (MuxedStreamEOF(), PeerUnreachableError),
        (
            StreamFailure("protocols not supported: tried ['/x']"),
            ProtocolNotSpokenError,
        ),
    ],
)
async def test_open_stream_error_names_peer_and_cause(failure, error):
    with pytest.raises(PeerUnreachableError) as caught:
        await open_stream(FailingHost(failure), REMOTE, "/x")

    assert type(caught.value) is error
    message = str(caught.value)
    assert message.startswith(
        f"cannot open a stream to {REMOTE}: {type(failure).__name__}"
    )
