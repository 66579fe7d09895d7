"""`P2PConfig` validation of settings that are valid alone but conflict with each other."""

import pytest

from zerostate.errors import ConfigError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig

ALICE, BOB = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
BOB_ADDRESS = f"/ip4/127.0.0.1/tcp/4001/p2p/{BOB}"


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        (
            {"redial_after_s": 40, "redial_cap_s": 39},
            "p2p.redial_after_s: must not exceed p2p.redial_cap_s (39), got 40",
        ),
        (
            {"gossip_rate_per_s": 50, "gossip_author_rate_per_s": 49},
            "p2p.gossip_rate_per_s: must not exceed p2p.gossip_author_rate_per_s (49), got 50",
        ),
        (
            {"relay_max_circuits": 8},
            "p2p.relay_max_circuits_per_peer: must not exceed p2p.relay_max_circuits (8), got 16",
        ),
        (
            {"bootstrap": (BOB_ADDRESS,), "allow": frozenset({ALICE})},
            f"p2p.bootstrap: {BOB} is not listed in p2p.allow",
        ),
        (
            {"relays": (BOB_ADDRESS,), "deny": frozenset({BOB})},
            f"p2p.relays: {BOB} is also listed in p2p.deny",
        ),
        (
            {"health_interval_s": 0.001},
            "p2p.health_interval_s: must be 0 or at least 0.05, got 0.001",
        ),
    ],
)
def test_conflicting_settings_are_rejected(settings, problem):
    with pytest.raises(ConfigError) as caught:
        P2PConfig(**settings)

    assert caught.value.problems == (problem,)


def test_settings_may_equal_their_limits():
    config = P2PConfig(
        redial_after_s=1,
        redial_cap_s=1,
        gossip_author_rate_per_s=100,
        relay_max_circuits=16,
        health_interval_s=0.05,
        bootstrap=(BOB_ADDRESS,),
        allow=frozenset({ALICE, BOB}),
        deny=frozenset({ALICE}),
    )

    assert config.redial_cap_s == config.redial_after_s
