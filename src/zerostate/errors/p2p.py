"""Peer-to-peer errors."""

from zerostate.errors.base import WireError, ZeroStateError


class MessageRefusedError(WireError):
    """A validly signed message was rejected.

    Attributes:
        reason: The rejection reason used in metrics (``expired``, ``replayed`` …).
    """

    code = "message_refused"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class RecordRefusedError(WireError):
    """A DHT record was rejected.

    Attributes:
        reason: The rejection reason used in metrics (``expired``, ``wrong_author`` …).
    """

    code = "record_refused"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class P2PError(ZeroStateError):
    """Base class of peer-to-peer errors."""

    code = "p2p"


class PeerUnreachableError(P2PError):
    """No connection or stream to the peer could be opened in time."""

    code = "peer_unreachable"
    retryable = True


class ProtocolNotSpokenError(PeerUnreachableError):
    """The peer is connected but does not support the protocol."""

    code = "protocol_not_spoken"
    retryable = False


class RelayRefusedError(PeerUnreachableError):
    """The relay is at capacity or cannot reach the peer."""

    code = "relay_refused"


class PeerDeniedError(P2PError):
    """The local allow, deny or ban list blocks the peer; nothing was sent."""

    code = "peer_denied"


class PeerLostError(P2PError):
    """The peer disconnected while an operation was waiting for it."""

    code = "peer_lost"


class OfflineError(P2PError):
    """All other peers stopped responding at once. Only spans record this error."""

    code = "offline"


class PacketLossError(P2PError):
    """A connection loses many of its packets. Only spans record this error."""

    code = "packet_loss"


class RequestTimeoutError(P2PError):
    """The request timed out; the peer may or may not have processed it."""

    code = "request_timeout"
    retryable = True


class RemoteError(P2PError):
    """The remote peer responded with the error `remote_code`, one of `ERROR_CODES`."""

    code = "remote"

    def __init__(self, remote_code: str, message: str) -> None:
        super().__init__(f"{remote_code}: {message}")
        self.remote_code = remote_code


class OverloadedError(P2PError):
    """The local or the remote peer is at capacity; the request was not processed."""

    code = "overloaded"
    retryable = True


class MessageTooLargeError(P2PError):
    """A message exceeds the transport's size limit; nothing was sent."""

    code = "message_too_large"


class UnknownMessageTypeError(P2PError):
    """The message type is not registered."""

    code = "unknown_message_type"
