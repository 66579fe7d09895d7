"""Fault injection for the in-memory transport."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from zerostate.errors import RemoteError, RequestTimeoutError
from zerostate.ids import PeerId

if TYPE_CHECKING:
    from kit.payment.two_parties import Side, World


@dataclass
class Fault:
    """The fault to inject into the next message."""

    loses_request: bool = False
    loses_reply: bool = False
    duplicates: bool = False
    delays: bool = False
    """Delay the request until after the sender has timed out."""

    returns_error: bool = False
    """Run the handler, but replace its response with an error."""


@dataclass
class Messages:
    """Transport that injects the faults queued in `World.faults`."""

    world: "World"
    sender: "Side"

    async def request(self, peer_id: PeerId, message_type: str, body: bytes) -> bytes:
        world, sender = self.world, self.sender
        sender.point("send")
        fault = world.faults.popleft() if world.faults else Fault()
        receiver = world.side_of(peer_id)
        if fault.delays:
            world.delayed.append((sender, receiver, message_type, body))
        if fault.loses_request or fault.delays:
            raise RequestTimeoutError("the request was lost")
        reply = await world.handle(sender, receiver, message_type, body)
        if fault.duplicates:
            reply = await world.handle(sender, receiver, message_type, body)
        if fault.loses_reply:
            raise RequestTimeoutError("the reply was lost")
        if fault.returns_error:
            raise RemoteError("overloaded", "the reply was replaced by an error")
        sender.point("reply")
        return reply
