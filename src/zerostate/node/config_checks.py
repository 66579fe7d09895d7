"""Validators of the node settings that other layers define. They raise `ValueError`."""

from zerostate.errors import ConfigError
from zerostate.p2p.dht import capability_key
from zerostate.p2p.dht.discovery import MAX_CAPABILITIES
from zerostate.payment.chain.config import chain_problems
from zerostate.telemetry.trust import TrustPolicy


def check_capabilities(capabilities: tuple[str, ...]) -> tuple[str, ...]:
    if len(capabilities) > MAX_CAPABILITIES:
        raise ValueError(f"more than {MAX_CAPABILITIES} capabilities")
    for capability in capabilities:
        capability_key(capability)
    return capabilities


def check_chain(chain: dict[str, object] | None) -> dict[str, object] | None:
    problems = () if chain is None else tuple(chain_problems(chain))
    if problems:
        raise ValueError("; ".join(problems))
    return chain


def check_trust(trust: dict[str, object]) -> dict[str, object]:
    try:
        TrustPolicy.from_mapping(trust)
    except ConfigError as exc:
        raise ValueError(str(exc)) from exc
    return trust
