"""Guild log: a hash chain of membership transitions signed by the creator.

Every entry increments the version; joins, leaves and evictions also increment the key
epoch. Each entry contains the hash of its predecessor and only the creator signs, so
entry *n* commits to the entire history, and a creator that equivocates has signed both
branches (``fork``). The log cannot reveal withheld trailing entries; heartbeats carry
the latest version for that purpose.

Joins and leaves embed the subject's signed request (`zerostate.guild.membership`).
After the guild expires, joins are rejected, but leaves, evictions and dissolution are
allowed.

This module does no I/O. Timestamps come from the creator's clock and are passed in.
"""

from collections.abc import Iterable, Sequence
from typing import Final, Self, final

from zerostate.errors import GuildExpiredError, GuildFullError, GuildLogError
from zerostate.guild.membership import (
    MAX_REQUEST_AGE_S,
    Member,
    Membership,
    SignedJoin,
    SignedLeave,
    open_join,
    open_leave,
)
from zerostate.guild.transitions import (
    Kind,
    SignedTransition,
    Transition,
    open_transition,
)
from zerostate.ids import GuildId, PeerId
from zerostate.units import NS_PER_S

MAX_JOINS: Final = 1024
"""Maximum joins over a guild's lifetime.

Each can be followed by one leave or eviction, so a log has at most 2 + 2 x 1024 entries.
"""

MAX_SINCE_BYTES: Final = 256 << 10
"""Default page size of `GuildLog.since`: half of the largest gossip message."""

_NEW_EPOCH: Final[frozenset[Kind]] = frozenset({"create", "join", "leave", "evict"})


@final
class GuildLog:
    """The transitions of one guild and the membership derived from them.

    All entries, whether signed locally or received, are added through `append`.
    """

    def __init__(self, guild_id: GuildId, creator: PeerId) -> None:
        self.guild_id: Final = guild_id
        self.creator: Final = creator
        self._entries: list[SignedTransition] = []
        self._members: tuple[Member, ...] = ()
        self._joins: dict[PeerId, str] = {}
        self._joined_ever: set[PeerId] = set()
        self._keys_seen: set[bytes] = set()

    @classmethod
    def read(cls, guild_id: GuildId, creator: PeerId, entries: Iterable[bytes]) -> Self:
        """Build a log by appending `entries` in order; raises the same errors as `append`."""
        log = cls(guild_id, creator)
        for entry in entries:
            log.append(entry)
        return log

    @property
    def version(self) -> int:
        """Version of the newest entry; 0 before the first."""
        return len(self._entries)

    @property
    def epoch(self) -> int:
        """Epoch of the guild's key; 0 before the first entry."""
        return self._entries[-1].transition.epoch if self._entries else 0

    @property
    def head_sha256(self) -> str:
        """Hash of the newest entry; empty before the first."""
        return self._entries[-1].sha256 if self._entries else ""

    @property
    def dissolved(self) -> bool:
        """Whether the guild was dissolved, after which no entry can be appended."""
        return bool(self._entries) and self._last.kind == "dissolve"

    @property
    def max_members(self) -> int:
        """Maximum guild size including the creator; 0 before the first entry."""
        return self._entries[0].transition.max_members if self._entries else 0

    @property
    def expires_unix_ns(self) -> int:
        """Expiry time of the guild; 0 before the first entry."""
        return self._entries[0].transition.expires_unix_ns if self._entries else 0

    @property
    def membership(self) -> Membership:
        """The current membership, or the final one if the guild was dissolved.

        Raises:
            GuildLogError: ``empty``: there is no entry yet.
        """
        if not self._entries:
            raise GuildLogError("empty", f"log of {self.guild_id} has no entries")
        return Membership(self.guild_id, self.version, self._members)

    def join_sha256(self, peer_id: PeerId) -> str | None:
        """Return the hash of a member's join request, which its leave request must cite."""
        return self._joins.get(peer_id)

    def has_joined(self, peer_id: PeerId) -> bool:
        """Return whether `peer_id` has ever joined, even if it has since left."""
        return peer_id in self._joined_ever

    def since(
        self, version: int, *, limit_bytes: int = MAX_SINCE_BYTES
    ) -> tuple[bytes, ...]:
        """Return the serialised entries after `version`, oldest first.

        The page is limited to `limit_bytes` but contains at least one entry if any
        exists. Call again with the last returned version for the next page.
        """
        page: list[bytes] = []
        size_bytes = 0
        for entry in self._entries[max(version, 0) :]:
            size_bytes += len(entry.data)
            if page and size_bytes > limit_bytes:
                break
            page.append(entry.data)
        return tuple(page)

    def draft(
        self,
        kind: Kind,
        *,
        at_unix_ns: int,
        subject: PeerId | None = None,
        evidence: bytes = b"",
    ) -> Transition:
        """Return the next transition, for the creator to sign and then `append`.

        Args:
            kind: Any but ``create`` (see `create_transition`).
            at_unix_ns: Current time, clamped to at least the last entry's time.
            subject: Peer to evict. For other kinds, the signer of `evidence` or the
                creator.
            evidence: The subject's signed request, for ``join`` and ``leave``.

        Raises:
            GuildLogError: ``empty``; ``evidence``: not a signed request. The transition
                itself is validated by `append`.
        """
        if not self._entries:
            raise GuildLogError("empty", f"log of {self.guild_id} has no entries")
        member = None
        if kind == "join":
            member = open_join(evidence).member
            subject = member.peer_id
        elif kind == "leave":
            subject = open_leave(evidence).subject
        return Transition(
            guild_id=self.guild_id,
            version=self.version + 1,
            kind=kind,
            subject=self.creator if subject is None else subject,
            member=member,
            epoch=self.epoch + (kind in _NEW_EPOCH),
            previous_sha256=self.head_sha256,
            at_unix_ns=max(at_unix_ns, self._last.at_unix_ns),
            evidence=evidence,
        )

    def check_join(self, join: SignedJoin, *, at_unix_ns: int) -> None:
        """Check that a join request would be accepted, without changing the log.

        If the subject is already a member, the check assumes that it is evicted first.

        Raises:
            GuildLogError: ``empty``, ``guild``, ``dissolved``, or ``evidence``
                (replayed, too old, or addressed to another creator).
            GuildFullError: The guild is full or has reached `MAX_JOINS`.
            GuildExpiredError: The guild has expired.
        """
        if not self._entries:
            raise GuildLogError("empty", f"log of {self.guild_id} has no entries")
        requested_id = join.request.guild_id
        _require(
            requested_id == self.guild_id, "guild", f"request is for {requested_id}"
        )
        _require(not self.dissolved, "dissolved", f"{self.guild_id} has ended")
        self._check_request(join, max(at_unix_ns, self._last.at_unix_ns))
        self._check_capacity([m for m in self._members if m.peer_id != join.subject])

    def append(self, data: bytes) -> Membership:
        """Validate an entry, append it atomically, and return the new membership.

        Raises:
            GuildLogError: The entry is invalid. ``reason`` is one of ``malformed``,
                ``signature``, ``evidence`` (see `open_transition`; also a replayed or
                stale request), ``guild``, ``signer`` (not the creator), ``known``
                (duplicate), ``fork`` (conflicts with an existing version), ``gap``
                (earlier entries are missing), ``dissolved``, ``chain``, ``time``,
                ``epoch``, or ``subject`` (already a member, or not a member).
            GuildFullError: The entry is a join and the guild is full.
            GuildExpiredError: The entry is a join and the guild has expired.
        """
        entry = open_transition(data)
        self._check_sequence(entry)
        transition = entry.transition
        if transition.kind == "join":
            self._check_join(transition, entry.request)
        elif transition.kind in {"create", "dissolve"}:
            _require(transition.subject == self.creator, "subject", "not the creator")
        else:
            self._check_departure(transition, entry.request)
        self._apply(entry)
        return self.membership

    @property
    def _last(self) -> Transition:
        return self._entries[-1].transition

    def _check_sequence(self, entry: SignedTransition) -> None:
        """Check the rules common to all kinds: signer, version, chain, time and epoch."""
        new = entry.transition
        _require(new.guild_id == self.guild_id, "guild", f"entry is for {new.guild_id}")
        _require(entry.author == self.creator, "signer", f"signed by {entry.author}")
        if new.version <= self.version:
            existing_sha256 = self._entries[new.version - 1].sha256
            reason = "known" if existing_sha256 == entry.sha256 else "fork"
            raise GuildLogError(reason, f"version {new.version} already exists")
        _require(not self.dissolved, "dissolved", f"{self.guild_id} has ended")
        missing = f"expected version {self.version + 1}, got {new.version}"
        _require(new.version == self.version + 1, "gap", missing)
        _require(
            new.previous_sha256 == self.head_sha256, "chain", "previous hash mismatch"
        )
        epoch = self.epoch + (new.kind in _NEW_EPOCH)
        _require(
            new.epoch == epoch, "epoch", f"expected epoch {epoch}, got {new.epoch}"
        )
        last_ns = self._last.at_unix_ns if self._entries else 0
        in_order = new.at_unix_ns >= last_ns
        _require(
            in_order, "time", "timestamp is earlier than that of the previous entry"
        )

    def _check_join(
        self, new: Transition, request: SignedJoin | SignedLeave | None
    ) -> None:
        if not isinstance(request, SignedJoin):
            raise GuildLogError("evidence", "join entry has no join request")
        self._check_request(request, new.at_unix_ns)
        is_member = any(member.peer_id == new.subject for member in self._members)
        _require(not is_member, "subject", f"{new.subject} is already a member")
        self._check_capacity(self._members)

    def _check_request(self, request: SignedJoin, at_unix_ns: int) -> None:
        if at_unix_ns >= self.expires_unix_ns:
            raise GuildExpiredError(f"{self.guild_id} has expired")
        join = request.request
        _require(
            join.creator == self.creator, "evidence", "addressed to another creator"
        )
        age_ns = abs(at_unix_ns - join.at_unix_ns)
        fresh = age_ns <= MAX_REQUEST_AGE_S * NS_PER_S
        _require(
            fresh,
            "evidence",
            f"request and entry timestamps differ by {age_ns // NS_PER_S} s",
        )
        is_reused = join.public_key in self._keys_seen
        _require(not is_reused, "evidence", "member key was already used")

    def _check_capacity(self, members: Sequence[Member]) -> None:
        if len(members) >= self.max_members:
            raise GuildFullError(
                f"{self.guild_id} is full ({self.max_members} members)"
            )
        if len(self._keys_seen) >= MAX_JOINS:
            raise GuildFullError(
                f"{self.guild_id} has reached the limit of {MAX_JOINS} joins"
            )

    def _check_departure(
        self, new: Transition, request: SignedJoin | SignedLeave | None
    ) -> None:
        joined = self._joins.get(new.subject)
        if joined is None:
            raise GuildLogError("subject", f"{new.subject} has not joined")
        if new.kind == "leave":
            matches = isinstance(request, SignedLeave) and request.join_sha256 == joined
            _require(
                matches, "evidence", "leave request does not cite the current join"
            )

    def _apply(self, entry: SignedTransition) -> None:
        new = entry.transition
        self._entries.append(entry)
        if new.member is not None:
            self._members = (*self._members, new.member)
        if isinstance(entry.request, SignedJoin):
            self._joins[new.subject] = entry.request.sha256
            self._joined_ever.add(new.subject)
            self._keys_seen.add(entry.request.request.public_key)
        if new.kind in {"leave", "evict"}:
            del self._joins[new.subject]
            self._members = tuple(m for m in self._members if m.peer_id != new.subject)


def _require(condition: bool, reason: str, detail: str) -> None:  # noqa: FBT001  # assert-style
    if not condition:
        raise GuildLogError(reason, detail)
