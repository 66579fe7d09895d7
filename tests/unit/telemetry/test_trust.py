"""`TrustPolicy` and `TrustGate`."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from opentelemetry import baggage, trace

from kit.sdk_sampler import ToSdk
from zerostate.errors import ConfigError
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.telemetry.sampling import ConsistentProbability, ParentBased
from zerostate.telemetry.trust import Relation, Treatment, TrustGate, TrustPolicy
from zerostate.testing.clocks import FakeClock

TRACE = "0af7651916cd43dd84ffffffffffffff"
SPAN = "b7ad6b7169203331"
CARRIER = TraceCarrier(
    f"00-{TRACE}-{SPAN}-01", "ot=th:8;rv:ffffffffffffff;x:1,a=1", "user=eve"
)

OUTSIDERS = (Relation.STRANGER, Relation.BANNED)
INSIDERS = [relation for relation in Relation if relation not in OUTSIDERS]


def gate(**changes):
    clock = FakeClock()
    return TrustGate(TrustPolicy(**changes), clock), clock


def admit(trust, relation, author="eve", carrier=CARRIER, **more):
    return trust.admit(carrier, author=author, relation=relation, **more)


@pytest.mark.parametrize("relation", [Relation.COUNTERPART, Relation.KNOWN])
def test_trusted_non_member_is_continued_without_baggage(relation):
    trust, _ = gate()
    admission = admit(trust, relation)

    span = trace.get_current_span(admission.context).get_span_context()
    assert admission.treatment is Treatment.CONTINUE
    assert f"{span.trace_id:032x}" == TRACE
    assert set(span.trace_state) == {"ot"}
    assert baggage.get_all(admission.context) == {}


@pytest.mark.parametrize("relation", INSIDERS)
def test_full_context_preserves_baggage_and_tracestate(relation):
    trust, _ = gate(full_context=set(INSIDERS))
    admission = admit(trust, relation)

    span = trace.get_current_span(admission.context).get_span_context()
    assert admission.treatment is Treatment.CONTINUE
    assert f"{span.trace_id:032x}" == TRACE
    assert span.trace_state.to_header() == CARRIER.tracestate
    assert baggage.get_baggage("user", admission.context) == "eve"
    assert admission.links == ()
    assert admission.attributes == {}


def test_stranger_context_is_only_linked():
    trust, _ = gate()
    admission = admit(trust, Relation.STRANGER)

    (link,) = admission.links
    assert admission.treatment is Treatment.RESTART
    assert admission.context == {}
    assert f"{link.context.trace_id:032x}" == TRACE
    assert not link.context.trace_flags.sampled
    assert "a" not in link.context.trace_state
    assert dict(link.attributes) == dict(admission.attributes)
    assert link.attributes == {
        "zerostate.link.author": "eve",
        "zerostate.link.trust": "stranger",
    }


def test_banned_peer_context_is_ignored():
    trust, _ = gate()
    admission = admit(trust, Relation.BANNED)

    assert admission.treatment is Treatment.IGNORE
    assert admission.context == {}
    assert admission.links == ()


@pytest.mark.parametrize("relation", [Relation.MEMBER, Relation.KNOWN])
def test_may_continue_false_links_trusted_peer(relation):
    trust, _ = gate()
    admission = admit(trust, relation, may_continue=False)

    assert admission.treatment is Treatment.RESTART
    assert admission.context == {}
    assert admission.links[0].attributes["zerostate.link.trust"] == relation
    assert admit(trust, Relation.BANNED, may_continue=False).links == ()


def test_stranger_whose_guild_is_joined_is_continued_within_its_limit():
    trust, _ = gate(peer_burst=1)
    first, second = (admit(trust, Relation.STRANGER, is_joining=True) for _ in range(2))

    assert (first.treatment, second.treatment) == (Treatment.CONTINUE, Treatment.IGNORE)
    assert not baggage.get_all(first.context)


@pytest.mark.parametrize(
    ("relation", "policy"),
    [
        (Relation.STRANGER, {"stranger": "ignore"}),
        (Relation.STRANGER, {"member": "restart"}),
        (Relation.BANNED, {"banned": "restart"}),
    ],
)
def test_joining_does_not_override_a_stricter_policy(relation, policy):
    trust, _ = gate(**policy)

    assert admit(trust, relation, is_joining=True).context == {}


def test_carrier_without_span_yields_no_link():
    trust, _ = gate()

    for relation in Relation:
        admission = admit(trust, relation, carrier=TraceCarrier(baggage="user=eve"))
        assert admission.links == ()
        span = trace.get_current_span(admission.context).get_span_context()
        assert not span.is_valid


def test_known_peer_over_rate_limit_is_linked_until_refill():
    trust, clock = gate(peer_rate_per_s=2, peer_burst=3)

    def treatments(count):
        return [admit(trust, Relation.KNOWN).treatment.value for _ in range(count)]

    assert treatments(5) == ["continue"] * 3 + ["restart"] * 2
    assert admit(trust, Relation.KNOWN, "bob").treatment is Treatment.CONTINUE
    clock.advance(1)
    assert treatments(3) == ["continue"] * 2 + ["restart"]
    assert trust.stats() == {
        "known.continue": 6,
        "known.restart": 3,
        "known.exhausted": 3,
    }


def test_members_and_counterparts_are_not_rate_limited():
    trust, _ = gate(peer_burst=0, peer_rate_per_s=0)

    for relation in (Relation.MEMBER, Relation.COUNTERPART):
        assert admit(trust, relation).treatment is Treatment.CONTINUE


def test_stranger_over_rate_limit_is_ignored():
    trust, clock = gate(peer_rate_per_s=1, peer_burst=2)

    treatments = [admit(trust, Relation.STRANGER).treatment.value for _ in range(3)]
    assert treatments == ["restart", "restart", "ignore"]
    clock.advance(1)
    assert admit(trust, Relation.STRANGER).treatment is Treatment.RESTART


def test_strangers_share_one_rate_limit():
    trust, clock = gate(stranger_rate_per_s=10, stranger_burst=20)
    links = 0
    for number in range(10_000):
        if number % 1000 == 0:
            clock.advance(1)
        links += len(admit(trust, Relation.STRANGER, f"id-{number}").links)

    assert links <= 20 + 10 * 10
    assert trust.stats()["stranger.exhausted"] == 10_000 - links


def test_rate_limited_stranger_does_not_drain_shared_bucket():
    trust, _ = gate(peer_burst=1, peer_rate_per_s=0, stranger_burst=3)
    for _ in range(100):
        admit(trust, Relation.STRANGER, "eve")

    assert admit(trust, Relation.STRANGER, "bob").links
    assert admit(trust, Relation.STRANGER, "carol").links
    assert not admit(trust, Relation.STRANGER, "dave").links


def test_strangers_do_not_affect_known_peer_limit():
    trust, _ = gate(stranger_burst=5, stranger_rate_per_s=0, max_buckets=1)
    for number in range(100):
        admit(trust, Relation.STRANGER, f"id-{number}")

    assert admit(trust, Relation.KNOWN).treatment is Treatment.CONTINUE


def test_bucket_tables_are_bounded():
    trust, _ = gate(max_buckets=16)
    for number in range(1000):
        admit(trust, Relation.STRANGER, f"s-{number}")
        admit(trust, Relation.KNOWN, f"k-{number}")

    assert len(trust._strangers) == 16
    assert len(trust._peers) == 16


def test_forwarder_is_rate_limited():
    trust, _ = gate(peer_burst=2, peer_rate_per_s=0)

    def links(author):
        return admit(trust, Relation.STRANGER, author, forwarder="mallory").links

    assert links("a")
    assert links("b")
    assert not links("c")
    assert admit(trust, Relation.STRANGER, "c", forwarder="c").links


def test_stranger_cannot_force_sampling():
    """Crafted ids and flags force sampling only up to the randomness bucket's burst."""
    trust, _ = gate(stranger_randomness_per_s=1)
    sampler = ParentBased(ConsistentProbability(0.25))
    provider_sampler = ToSdk(sampler)
    taken_over = 0
    for _ in range(1000):
        admission = admit(trust, Relation.STRANGER)
        result = provider_sampler.should_sample(
            admission.context, 1, "a", links=admission.links
        )
        taken_over += result.decision is result.decision.RECORD_AND_SAMPLE

    assert taken_over == 10


def test_restarted_trace_is_sampled_with_trusted_peer_trace():
    trust, _ = gate()
    sampler = ToSdk(ParentBased(ConsistentProbability(0.25)))
    for trace_id, kept in ((TRACE, True), (TRACE[:18] + "0" * 14, False)):
        carrier = TraceCarrier(f"00-{trace_id}-{SPAN}-03")
        admission = admit(trust, Relation.MEMBER, carrier=carrier, may_continue=False)
        result = sampler.should_sample(
            admission.context, 1 if kept else (1 << 128) - 1, "a", links=admission.links
        )
        assert (result.decision is result.decision.RECORD_AND_SAMPLE) == kept


def test_visible_filters_by_full_context():
    trust, _ = gate(full_context=(Relation.MEMBER,))

    assert trust.visible(CARRIER, Relation.MEMBER) == CARRIER
    assert trust.visible(CARRIER, Relation.KNOWN) == TraceCarrier(
        CARRIER.traceparent, "ot=th:8;rv:ffffffffffffff"
    )
    context = admit(trust, Relation.KNOWN).context
    assert baggage.get_all(context) == {}
    assert TraceCarrier.inject(context).trace_id == TRACE


def test_policy_round_trips_through_json():
    policy = TrustPolicy(known=Treatment.RESTART, full_context=(Relation.MEMBER,))
    text = json.dumps(policy.to_mapping())

    assert TrustPolicy.from_mapping(json.loads(text)) == policy
    assert TrustPolicy.from_mapping({}) == TrustPolicy()
    assert TrustPolicy.from_mapping({"peer_burst": 5}).peer_burst == 5.0


@pytest.mark.parametrize(
    ("mapping", "problem"),
    [
        ({"friend": "continue"}, "trust.friend: unknown"),
        ({"member": "welcome"}, "trust.member"),
        ({"member": None}, "trust.member"),
        ({"stranger": "continue"}, "trust.stranger: continue"),
        ({"stranger": "budget"}, "trust.stranger"),
        ({"banned": "continue"}, "trust.banned"),
        ({"peer_burst": "many"}, "trust.peer_burst"),
        ({"peer_burst": True}, "trust.peer_burst"),
        ({"peer_rate_per_s": -1}, "trust.peer_rate_per_s"),
        ({"peer_rate_per_s": float("nan")}, "trust.peer_rate_per_s"),
        ({"max_buckets": 0}, "trust.max_buckets"),
        ({"max_buckets": float("inf")}, "trust.max_buckets"),
        ({"full_context": "member"}, "trust.full_context"),
        ({"full_context": ["friend"]}, "trust.full_context"),
        (
            {"full_context": ["stranger"]},
            "trust.full_context: must not include stranger",
        ),
    ],
)
def test_invalid_policy_is_rejected(mapping, problem):
    with pytest.raises(ConfigError, match=problem):
        TrustPolicy.from_mapping(mapping)


def test_all_problems_are_reported():
    with pytest.raises(ConfigError) as caught:
        TrustPolicy.from_mapping({"friend": 1, "member": "x"})

    assert len(caught.value.problems) == 2


def test_stats_are_exact_across_threads():
    trust, _ = gate()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: admit(trust, Relation.MEMBER), range(2000)))

    assert trust.stats() == {"member.continue": 2000}


def test_string_treatments_are_coerced_or_rejected():
    assert TrustPolicy(known="continue").known is Treatment.CONTINUE
    with pytest.raises(ConfigError, match=r"trust.known: 'welcome' is not one of"):
        TrustPolicy(known="welcome")
