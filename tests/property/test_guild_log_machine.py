"""State machine test of `GuildLog` with valid, forged, replayed and reordered entries."""

from dataclasses import replace

import hypothesis.strategies as st
import pytest
from hypothesis import settings
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
)

from kit.guild.parties import (
    CREATOR,
    GUILD,
    NOW_NS,
    TTL_NS,
    Founder,
    join_request,
    peer,
)
from zerostate.errors import GuildError
from zerostate.guild.log import GuildLog
from zerostate.guild.membership import MAX_REQUEST_AGE_S, sign_leave
from zerostate.guild.transitions import sign_transition
from zerostate.units import NS_PER_S

PEERS = [peer(number) for number in range(2, 8)]
ANY_PEER = st.sampled_from(PEERS)
MAX_MEMBERS = 4
OFFERS = st.sampled_from(
    [
        ({}, "member"),
        ({"capabilities": ("wasm",)}, "executor"),
        ({"observer": True}, "observer"),
    ]
)


class GuildLogMachine(RuleBasedStateMachine):
    """Compares the creator's log with a model of the expected membership."""

    @initialize()
    def create(self):
        self.founder = Founder(max_members=MAX_MEMBERS)
        self.log = self.founder.log
        self.now_ns = NOW_NS
        self.members = {CREATOR.peer_id: "creator"}
        self.epoch = 1
        self.accepted = list(self.log.since(0))
        self.requests: list[bytes] = []
        self.ended = False

    def signed(self, kind, *, by=CREATOR, changes=None, **draft):
        draft.setdefault("at_unix_ns", self.now_ns)
        return self.founder.signed(kind, by=by, changes=changes, **draft)

    def accept(self, data):
        self.log.append(data)
        self.accepted.append(data)

    def assert_rejected(self, data):
        with pytest.raises(GuildError):
            self.log.append(data)

    @rule(seconds=st.integers(0, 200))
    def time_passes(self, seconds):
        self.now_ns += seconds * NS_PER_S

    # Honest creator

    @rule(who=ANY_PEER, offer=OFFERS)
    def join(self, who, offer):
        fields, role = offer
        request = join_request(who, at_unix_ns=self.now_ns, **fields)
        data = self.signed("join", evidence=request)
        free = len(self.members) < MAX_MEMBERS and self.now_ns < NOW_NS + TTL_NS
        if self.ended or who.peer_id in self.members or not free:
            self.assert_rejected(data)
            return
        self.accept(data)
        self.requests.append(request)
        self.members[who.peer_id] = role
        self.epoch += 1

    @rule(who=ANY_PEER)
    def leave(self, who):
        join_sha256 = self.log.join_sha256(who.peer_id) or "ab" * 32
        request = sign_leave(who, guild_id=GUILD, join_sha256=join_sha256)
        data = self.signed("leave", evidence=request)
        if self.ended or who.peer_id not in self.members:
            self.assert_rejected(data)
            return
        self.accept(data)
        self.requests.append(request)
        del self.members[who.peer_id]
        self.epoch += 1

    @rule(who=ANY_PEER)
    def evict(self, who):
        data = self.signed("evict", subject=who.peer_id)
        if self.ended or who.peer_id not in self.members:
            self.assert_rejected(data)
            return
        self.accept(data)
        del self.members[who.peer_id]
        self.epoch += 1

    @precondition(lambda self: len(self.accepted) > 8)
    @rule()
    def dissolve(self):
        data = self.signed("dissolve")
        if self.ended:
            self.assert_rejected(data)
            return
        self.accept(data)
        self.ended = True

    # Hostile creator, member or network

    @rule(
        by=ANY_PEER, kind=st.sampled_from(["join", "evict", "dissolve"]), who=ANY_PEER
    )
    def non_creator_signs(self, by, kind, who):
        evidence = join_request(who, at_unix_ns=self.now_ns) if kind == "join" else b""
        subject = CREATOR if kind == "dissolve" else who
        fields = {"subject": subject.peer_id, "evidence": evidence}
        self.assert_rejected(self.signed(kind, by=by, **fields))

    @rule(data=st.data())
    def replay_entry(self, data):
        self.assert_rejected(data.draw(st.sampled_from(self.accepted)))

    @precondition(lambda self: self.requests)
    @rule(data=st.data())
    def replay_request(self, data):
        request = data.draw(st.sampled_from(self.requests))
        for kind in ("join", "leave"):
            try:
                entry = self.signed(kind, evidence=request)
            except GuildError:
                continue
            self.assert_rejected(entry)

    @rule(who=ANY_PEER)
    def use_stale_request(self, who):
        too_old_ns = self.now_ns - (MAX_REQUEST_AGE_S + 1) * NS_PER_S
        request = join_request(who, at_unix_ns=too_old_ns)
        self.assert_rejected(self.signed("join", evidence=request))

    @rule(who=ANY_PEER, other=ANY_PEER)
    def use_request_for_other_subject(self, who, other):
        if who.peer_id == other.peer_id:
            return
        request = join_request(who, at_unix_ns=self.now_ns)
        changes = {"subject": other.peer_id}
        self.assert_rejected(self.signed("join", evidence=request, changes=changes))

    @rule(
        changes=st.sampled_from(
            [
                {"version": 1},
                {"version": 1 << 40},
                {"epoch": 1 << 40},
                {"previous_sha256": "00" * 32},
                {"at_unix_ns": 0},
            ]
        ),
        who=ANY_PEER,
    )
    def corrupt_field(self, changes, who):
        request = join_request(who, at_unix_ns=self.now_ns)
        self.assert_rejected(self.signed("join", evidence=request, changes=changes))

    @rule(by=st.integers(1, 3), who=ANY_PEER)
    def skip_version(self, by, who):
        draft = self.log.draft("evict", at_unix_ns=self.now_ns, subject=who.peer_id)
        ahead = replace(draft, version=draft.version + by)
        self.assert_rejected(sign_transition(CREATOR, ahead))

    @rule(data=st.data(), who=ANY_PEER)
    def corrupt_bytes(self, data, who):
        entry = self.signed("join", evidence=join_request(who, at_unix_ns=self.now_ns))
        cut = data.draw(st.integers(0, len(entry) - 1))
        self.assert_rejected(entry[:cut])
        # Mutate only signed bytes; unsigned envelope fields are malleable.
        start = entry.index(b"guild-")
        position = data.draw(st.integers(start, len(entry) - 1))
        changed = bytearray(entry)
        changed[position] ^= data.draw(st.integers(1, 255))
        self.assert_rejected(bytes(changed))

    # Invariants

    @invariant()
    def log_matches_model(self):
        log = self.log
        assert {m.peer_id: m.role for m in log.membership.members} == self.members
        assert log.epoch == self.epoch
        assert log.version == len(self.accepted)
        assert log.dissolved == self.ended

    @invariant()
    def membership_is_well_formed(self):
        members = self.log.membership.members
        assert members[0].peer_id == CREATOR.peer_id
        assert [m.role for m in members].count("creator") == 1
        assert len(members) <= MAX_MEMBERS
        assert len({m.public_key for m in members}) == len(members)

    def teardown(self):
        if not hasattr(self, "log"):
            return
        entries = self.log.since(0, limit_bytes=1 << 30)
        assert list(entries) == self.accepted
        read = GuildLog.read(GUILD, CREATOR.peer_id, entries)
        assert read.membership == self.log.membership
        assert (read.epoch, read.head_sha256) == (self.log.epoch, self.log.head_sha256)


GuildLogMachine.TestCase.settings = settings(
    max_examples=40, stateful_step_count=30, deadline=None
)
TestGuildLog = GuildLogMachine.TestCase
