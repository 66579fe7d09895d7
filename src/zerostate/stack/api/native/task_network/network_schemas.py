"""Response types of the peer network. The rules of `schemas` apply."""

from typing import Literal, NotRequired, TypedDict

from zerostate.stack.api.paging import Paginated
from zerostate.stack.task_network.schemas import ListedTask, Peer


class TaskList(Paginated, TypedDict):
    tasks: list[ListedTask]
    omittedTasks: int


class HealthCheck(TypedDict):
    by: str
    atUnixNano: str
    traceId: str
    roundTripNano: int | None
    clockOffsetNano: int | None
    clockErrorNano: int | None


class PeerConnection(TypedDict):
    peers: tuple[str, str]
    isOpen: bool
    sinceUnixNano: str | None
    closedUnixNano: str | None
    silentSinceUnixNano: str | None
    closeReason: str | None
    relay: str | None
    failedChecks: int
    estimated: NotRequired[bool]
    checks: list[HealthCheck]


class Network(TypedDict):
    peers: list[Peer]
    connections: list[PeerConnection]
    duplicatedPeers: list[str]
    disconnectedUnixNano: dict[str, str]
    silentSinceUnixNano: dict[str, str]


class PeerAmounts(Peer):
    paid: str
    earned: str


class NetworkPayments(TypedDict):
    peers: list[PeerAmounts]
    estimated: bool
    partial: bool


class GossipMessage(TypedDict):
    messageId: str | None
    type: str | None
    author: Peer | None
    atUnixNano: str
    traceId: str
    spanId: str
    reached: int
    sampling: NotRequired[Literal["sampled", "partial"]]


class GossipMessages(TypedDict):
    messages: list[GossipMessage]


class GossipArrival(TypedDict):
    peer: Peer
    forwarder: Peer | None
    hops: int | None
    afterNano: int
    clockErrorNano: int | None
    traceId: str
    spanId: str


class GossipSpread(GossipMessage):
    halfAfterNano: int | None
    allAfterNano: int | None
    arrivals: list[GossipArrival]
    notSeenAt: list[Peer]
