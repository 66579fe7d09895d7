"""`guild.log`: validation and ordering of log entries."""

from dataclasses import replace

import pytest

from kit.guild.parties import (
    CREATOR,
    GUILD,
    NOW_NS,
    OTHER_GUILD,
    TTL_NS,
    Founder,
    founding,
    join_request,
    peer,
)
from zerostate.errors import (
    GuildError,
    GuildExpiredError,
    GuildFullError,
    GuildLogError,
)
from zerostate.guild.keys import new_member_key
from zerostate.guild.log import MAX_JOINS, GuildLog
from zerostate.guild.membership import MAX_REQUEST_AGE_S, open_join, sign_leave
from zerostate.guild.transitions import (
    create_transition,
    open_transition,
    sign_transition,
)
from zerostate.units import NS_PER_S

ALICE, BOB, CAROL = peer(2), peer(3), peer(4)
WINDOW_NS = MAX_REQUEST_AGE_S * NS_PER_S


@pytest.fixture
def founder() -> Founder:
    return Founder()


def rejection(log: GuildLog, data: bytes) -> str:
    """Return the reason `data` is rejected, asserting that the log is unchanged."""
    before = (log.version, log.epoch, log.head_sha256, log.membership.members)
    with pytest.raises(GuildLogError) as caught:
        log.append(data)
    assert (log.version, log.epoch, log.head_sha256, log.membership.members) == before
    return caught.value.reason


def names(log: GuildLog) -> list[tuple[str, str]]:
    return [(m.peer_id, m.role) for m in log.membership.members]


def test_new_log_contains_only_creator(founder):
    log = founder.log

    assert (log.version, log.epoch, log.dissolved) == (1, 1, False)
    assert (log.max_members, log.expires_unix_ns) == (10, NOW_NS + TTL_NS)
    assert log.membership.creator.peer_id == CREATOR.peer_id
    assert log.membership.guild_id == GUILD


def test_full_guild_lifecycle(founder):
    founder.join(ALICE, capabilities=("wasm",), price_base=3, price_per_gigafuel=4)
    founder.join(BOB, observer=True)
    founder.join(CAROL)
    assert names(founder.log) == [
        (CREATOR.peer_id, "creator"),
        (ALICE.peer_id, "executor"),
        (BOB.peer_id, "observer"),
        (CAROL.peer_id, "member"),
    ]
    alice = founder.log.membership.find(ALICE.peer_id)
    assert (alice.price_base, alice.price_per_gigafuel) == (3, 4)

    founder.leave(BOB)
    founder.evict(ALICE)
    ended_with = founder.dissolve()

    assert [m.peer_id for m in ended_with.members] == [CREATOR.peer_id, CAROL.peer_id]
    assert (founder.log.version, founder.log.epoch) == (7, 6)
    assert founder.log.dissolved


def test_replaying_log_gives_same_membership(founder):
    founder.join(ALICE)
    founder.join(BOB, observer=True)
    founder.leave(ALICE)

    read = GuildLog.read(GUILD, CREATOR.peer_id, founder.log.since(0))

    assert read.membership == founder.log.membership
    assert read.head_sha256 == founder.log.head_sha256


def test_empty_log_has_no_membership():
    log = GuildLog(GUILD, CREATOR.peer_id)

    assert (log.version, log.epoch, log.head_sha256, log.since(0)) == (0, 0, "", ())
    assert (log.max_members, log.expires_unix_ns, log.dissolved) == (0, 0, False)
    for access in (lambda: log.membership, lambda: log.draft("dissolve", at_unix_ns=0)):
        with pytest.raises(GuildLogError, match="empty"):
            access()


def test_first_entry_must_be_create_by_creator(founder):
    log = GuildLog(GUILD, CREATOR.peer_id)
    join = founder.signed("join", evidence=join_request(ALICE))
    for_bob = create_transition(
        GUILD, BOB.peer_id, max_members=2, expires_unix_ns=9, at_unix_ns=1
    )

    for data, reason in (
        (join, "gap"),
        (sign_transition(ALICE, founding()), "signer"),
        (sign_transition(CREATOR, for_bob), "subject"),
        (
            sign_transition(CREATOR, replace(founding(), guild_id=OTHER_GUILD)),
            "guild",
        ),
    ):
        with pytest.raises(GuildLogError) as caught:
            log.append(data)
        assert caught.value.reason == reason
    assert log.version == 0


def test_entry_signed_by_non_creator_is_rejected(founder):
    founder.join(ALICE)
    evidence = join_request(BOB)

    assert rejection(founder.log, founder.signed("dissolve", by=ALICE)) == "signer"
    data = founder.signed("join", by=BOB, evidence=evidence)
    assert rejection(founder.log, data) == "signer"


def test_duplicate_entry_is_rejected_as_known(founder):
    founder.join(ALICE)
    first, second = founder.log.since(0)

    assert rejection(founder.log, first) == "known"
    assert rejection(founder.log, second + b"\x7a\x00") == "known"


def test_conflicting_entries_are_rejected_as_fork(founder):
    other = GuildLog.read(GUILD, CREATOR.peer_id, founder.log.since(0))
    founder.join(ALICE)
    conflicting = sign_transition(
        CREATOR, other.draft("join", at_unix_ns=NOW_NS, evidence=join_request(BOB))
    )
    other.append(conflicting)
    after = sign_transition(CREATOR, other.draft("dissolve", at_unix_ns=NOW_NS))

    assert rejection(founder.log, conflicting) == "fork"
    assert rejection(founder.log, after) == "chain"


def test_missing_entry_is_reported_as_gap(founder):
    reader = GuildLog.read(GUILD, CREATOR.peer_id, founder.log.since(0))
    founder.join(ALICE)
    founder.join(BOB)

    assert rejection(reader, founder.log.since(2)[0]) == "gap"
    for entry in founder.log.since(reader.version):
        reader.append(entry)
    assert reader.membership == founder.log.membership


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"previous_sha256": "ab" * 32}, "chain"),
        ({"at_unix_ns": NOW_NS - 1}, "time"),
        ({"epoch": 1}, "epoch"),
        ({"epoch": 3}, "epoch"),
        ({"version": 3}, "gap"),
    ],
    ids=str,
)
def test_out_of_sequence_entry_is_rejected(founder, changes, reason):
    data = founder.signed("join", evidence=join_request(ALICE), changes=changes)

    assert rejection(founder.log, data) == reason


def test_dissolve_must_not_change_epoch(founder):
    assert (
        rejection(founder.log, founder.signed("dissolve", changes={"epoch": 2}))
        == "epoch"
    )


def test_draft_clamps_time_when_clock_goes_back(founder):
    draft = founder.log.draft("dissolve", at_unix_ns=NOW_NS - 5)

    assert draft.at_unix_ns == NOW_NS


def test_entry_after_dissolve_is_rejected(founder):
    founder.join(ALICE)
    founder.dissolve()

    for data in (
        founder.signed("join", evidence=join_request(BOB)),
        founder.signed("evict", subject=ALICE.peer_id),
        founder.signed("dissolve"),
    ):
        assert rejection(founder.log, data) == "dissolved"


def test_dissolve_subject_must_be_creator(founder):
    founder.join(ALICE)
    data = founder.signed("dissolve", subject=ALICE.peer_id)

    assert rejection(founder.log, data) == "subject"


def test_join_of_existing_member_is_rejected(founder):
    founder.join(ALICE)

    again = founder.signed("join", evidence=join_request(ALICE))
    creator = founder.signed("join", evidence=join_request(CREATOR))

    assert rejection(founder.log, again) == "subject"
    assert rejection(founder.log, creator) == "subject"


@pytest.mark.parametrize("kind", ["leave", "evict"])
def test_only_non_creator_members_can_be_removed(founder, kind):
    founder.join(ALICE)
    joined = founder.log.join_sha256(ALICE.peer_id)

    for identity in (BOB, CREATOR):
        leave = sign_leave(identity, guild_id=GUILD, join_sha256=joined)
        data = founder.signed(
            kind,
            subject=identity.peer_id,
            evidence=leave if kind == "leave" else b"",
        )
        assert rejection(founder.log, data) == "subject"


def test_full_guild_rejects_join_until_slot_is_freed():
    founder = Founder(max_members=2)
    founder.join(ALICE)

    with pytest.raises(GuildFullError, match=r"is full \(2 members\)"):
        founder.join(BOB)
    assert founder.log.membership.find(BOB.peer_id) is None

    founder.evict(ALICE)
    founder.join(BOB)
    assert founder.log.membership.find(BOB.peer_id) is not None


def test_joins_per_log_are_limited(founder):
    for _ in range(MAX_JOINS):
        founder.join(ALICE)
        founder.evict(ALICE)

    with pytest.raises(GuildFullError, match="limit of 1024 joins"):
        founder.join(ALICE)
    founder.dissolve()
    assert founder.log.version == 2 + 2 * MAX_JOINS


def test_expired_guild_rejects_joins_but_allows_departures(founder):
    founder.join(ALICE)
    founder.join(BOB)
    expiry_ns = NOW_NS + TTL_NS

    late = join_request(CAROL, at_unix_ns=expiry_ns)
    with pytest.raises(GuildExpiredError):
        founder.log.append(founder.signed("join", evidence=late, at_unix_ns=expiry_ns))

    leave = founder.leave_request(ALICE)
    for kind, fields in (
        ("leave", {"evidence": leave}),
        ("evict", {"subject": BOB.peer_id}),
        ("dissolve", {}),
    ):
        founder.log.append(founder.signed(kind, at_unix_ns=expiry_ns, **fields))
    assert founder.log.dissolved


def check(log, evidence, *, at_unix_ns=NOW_NS):
    log.check_join(open_join(evidence), at_unix_ns=at_unix_ns)


def test_check_join_assumes_subject_is_evicted_first():
    founder = Founder(max_members=2)
    founder.join(ALICE)
    version = founder.log.version

    check(founder.log, join_request(ALICE))
    with pytest.raises(GuildFullError, match=r"is full \(2 members\)"):
        check(founder.log, join_request(BOB))
    assert founder.log.version == version


def test_check_join_reports_rejections_in_advance(founder):
    used = join_request(ALICE)
    founder.log.append(founder.signed("join", evidence=used))
    log = founder.log

    for evidence, reason in (
        (used, "key was already used"),
        (join_request(ALICE, at_unix_ns=NOW_NS - WINDOW_NS - 1), "timestamps differ"),
        (join_request(ALICE, creator=BOB.peer_id), "to another creator"),
        (join_request(ALICE, guild_id=OTHER_GUILD), f"is for {OTHER_GUILD}"),
    ):
        with pytest.raises(GuildLogError, match=reason):
            check(log, evidence)
    expiry_ns = NOW_NS + TTL_NS
    with pytest.raises(GuildExpiredError):
        check(log, join_request(BOB, at_unix_ns=expiry_ns), at_unix_ns=expiry_ns)
    with pytest.raises(GuildLogError, match="has no entries"):
        check(GuildLog(GUILD, CREATOR.peer_id), used)
    founder.dissolve()
    with pytest.raises(GuildLogError, match="has ended"):
        check(log, join_request(BOB))


# Replayed requests


def test_join_request_cannot_be_replayed_after_leave(founder):
    evidence = join_request(ALICE)
    founder.log.append(founder.signed("join", evidence=evidence))
    founder.leave(ALICE)

    same = founder.signed("join", evidence=evidence)
    in_another_envelope = founder.signed("join", evidence=evidence + b"\x7a\x00")

    assert rejection(founder.log, same) == "evidence"
    assert rejection(founder.log, in_another_envelope) == "evidence"


@pytest.mark.parametrize("off_ns", [WINDOW_NS + 1, -WINDOW_NS - 1])
def test_stale_unused_join_request_is_rejected(founder, off_ns):
    evidence = join_request(ALICE, at_unix_ns=NOW_NS + WINDOW_NS + off_ns)

    data = founder.signed("join", evidence=evidence, at_unix_ns=NOW_NS + WINDOW_NS)

    assert rejection(founder.log, data) == "evidence"


@pytest.mark.parametrize("off_ns", [WINDOW_NS, -WINDOW_NS])
def test_join_tolerates_two_minutes_of_clock_skew(founder, off_ns):
    evidence = join_request(ALICE, at_unix_ns=NOW_NS + WINDOW_NS + off_ns)

    founder.log.append(
        founder.signed("join", evidence=evidence, at_unix_ns=NOW_NS + WINDOW_NS)
    )

    assert founder.log.membership.find(ALICE.peer_id) is not None


def test_rejoin_requires_fresh_member_key(founder):
    key = new_member_key().public
    founder.join(ALICE, public_key=key)
    founder.leave(ALICE)

    with pytest.raises(GuildLogError, match="key was already used"):
        founder.join(ALICE, public_key=key, at_unix_ns=NOW_NS + 1)
    founder.join(ALICE)


def test_join_with_existing_members_key_is_rejected(founder):
    key = new_member_key().public
    founder.join(ALICE, public_key=key)

    with pytest.raises(GuildLogError, match="key was already used"):
        founder.join(BOB, public_key=key)


def test_join_addressed_to_other_creator_is_rejected(founder):
    evidence = join_request(ALICE, creator=BOB.peer_id)

    assert (
        rejection(founder.log, founder.signed("join", evidence=evidence)) == "evidence"
    )


def test_leave_request_is_invalid_after_rejoin(founder):
    founder.join(ALICE)
    old = founder.leave_request(ALICE)
    founder.evict(ALICE)
    founder.join(ALICE)

    assert rejection(founder.log, founder.signed("leave", evidence=old)) == "evidence"

    founder.leave(ALICE)
    assert founder.log.membership.find(ALICE.peer_id) is None


def test_join_sha256_tracks_current_members(founder):
    evidence = join_request(ALICE)
    founder.log.append(founder.signed("join", evidence=evidence))

    assert founder.log.join_sha256(ALICE.peer_id) == open_join(evidence).sha256
    assert founder.log.join_sha256(BOB.peer_id) is None
    founder.leave(ALICE)
    assert founder.log.join_sha256(ALICE.peer_id) is None


# Pagination


def test_since_paginates_by_size(founder):
    for number in range(2, 9):
        founder.join(peer(number))
    entries = founder.log.since(0, limit_bytes=1 << 20)
    limit_bytes = 3 * max(map(len, entries))

    fetched: list[bytes] = []
    while part := founder.log.since(len(fetched), limit_bytes=limit_bytes):
        assert sum(map(len, part)) <= limit_bytes
        fetched += part

    assert tuple(fetched) == entries
    assert len(entries) == founder.log.version == 8


def test_since_returns_oversized_entry_alone(founder):
    founder.join(ALICE)

    assert len(founder.log.since(0, limit_bytes=1)) == 1
    assert founder.log.since(0, limit_bytes=1)[0] == founder.log.since(0)[0]


def test_since_handles_out_of_range_versions(founder):
    assert founder.log.since(founder.log.version) == ()
    assert founder.log.since(99) == ()
    assert founder.log.since(-5) == founder.log.since(0)


def test_draft_requires_evidence_for_join_and_leave(founder):
    for kind in ("join", "leave"):
        with pytest.raises(GuildLogError, match="evidence"):
            founder.log.draft(kind, at_unix_ns=NOW_NS)


def test_every_rejection_is_guild_error(founder):
    for data in (b"", b"x" * 9000, founder.log.since(0)[0]):
        with pytest.raises(GuildError):
            founder.log.append(data)
    assert open_transition(founder.log.since(0)[0]).sha256 == founder.log.head_sha256
