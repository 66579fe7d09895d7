"""Round-robin admission of equal workers to the guilds that this peer forms."""

from collections import OrderedDict
from dataclasses import replace
from typing import Final, final

import trio

from zerostate.guild.membership import Member
from zerostate.guild.registry import Guild
from zerostate.ids import PeerId

TURN_S: Final = 0.25
"""How long a guild waits for the worker whose turn it is.

It is half of `BUSY_JOIN_DELAY_S`, so a busy worker misses its turn.
"""

MAX_WORKERS: Final = 256
"""Maximum number of workers that take turns."""


@final
class Turns:
    """Queue of the workers that have asked to join a guild, by their last turn.

    In order of arrival, the nearest worker would join nearly every guild. The first worker
    to arrive therefore yields to an equal one, with the same capabilities and prices, that
    has waited longer. A worker that misses its turn goes to the back of the queue.
    """

    def __init__(self) -> None:
        self._queue: Final = OrderedDict[PeerId, Member]()

    def note(self, member: Member) -> None:
        """Remember a worker that has asked to join, even if it came too late."""
        is_new = member.peer_id not in self._queue
        if is_new or not _are_equal(self._queue[member.peer_id], member):
            self._enqueue(member)
            self._queue.move_to_end(member.peer_id, last=not is_new)

    async def wait(
        self, guild: Guild, member: Member, connected: frozenset[PeerId]
    ) -> None:
        """Delay a join that would complete the formation, unless it is that worker's turn."""
        if not _completes(guild, member):
            return
        if guild.turn is None:
            chosen = next(
                (
                    other
                    for other in self._queue.values()
                    if other.peer_id in connected
                    and _are_equal(other, member)
                    and _completes(guild, other)
                ),
                member,
            )
            self._enqueue(chosen)
            guild.turn = chosen.peer_id, trio.current_time() + TURN_S
        peer_id, until_s = guild.turn
        if peer_id != member.peer_id:
            with trio.move_on_at(until_s):
                while guild.end_reason is None and _completes(guild, member):
                    await guild.changed.wait()

    def _enqueue(self, member: Member) -> None:
        self._queue[member.peer_id] = member
        self._queue.move_to_end(member.peer_id)
        if len(self._queue) > MAX_WORKERS:
            self._queue.popitem(last=False)


def _completes(guild: Guild, member: Member) -> bool:
    """Return whether `member` is the last worker that a forming guild lacks."""
    if guild.is_formed() or guild.membership.find(member.peer_id) is not None:
        return False
    has_needs = guild.has_needs() or guild.has_required_capabilities(member)
    is_last = len(guild.workers) + 1 >= guild.needed
    return member.role != "observer" and has_needs and is_last


def _are_equal(one: Member, other: Member) -> bool:
    return one == replace(other, peer_id=one.peer_id, public_key=one.public_key)
