"""Wildcard expansion, dial order, mDNS records and relay limits; nothing is sent."""

import errno
from collections import Counter
from contextlib import asynccontextmanager
from ipaddress import ip_interface
from unittest.mock import Mock

import pytest
import trio
from zeroconf import ServiceInfo

from zerostate.errors import ConfigError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.host import CircuitUsage
from zerostate.p2p.interfaces import (
    announced_endpoints,
    in_dial_order,
    local_interfaces,
)
from zerostate.p2p.mdns import SERVICE_TYPE, LanDiscovery, _Listener, dialable_addresses
from zerostate.p2p.redial import STABLE_SESSION_S

PEER, RELAY = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
LOOPBACK = [ip_interface("127.0.0.1/8"), ip_interface("::1/128")]
INTERFACES = [*LOOPBACK, ip_interface("192.168.1.2/24"), ip_interface("fd00::2/64")]


def test_wildcards_expand_to_interfaces_after_configured_addresses():
    bound = ["/ip4/0.0.0.0/tcp/1", "/ip6/::/tcp/2", "/ip4/127.0.0.1/tcp/3"]

    assert announced_endpoints(bound, ["/dns4/a.test/tcp/9"], lambda: INTERFACES) == (
        "/dns4/a.test/tcp/9",
        "/ip4/192.168.1.2/tcp/1",
        "/ip6/fd00::2/tcp/2",
        "/ip4/127.0.0.1/tcp/3",
    )


def test_wildcard_expands_to_loopback_on_isolated_host():
    endpoints = announced_endpoints(["/ip4/0.0.0.0/tcp/1"], [], lambda: LOOPBACK)

    assert endpoints == ("/ip4/127.0.0.1/tcp/1",)


def test_relayed_address_precedes_private_ones_unless_configured():
    configured, private = (f"/ip4/10.0.0.{n}/tcp/1/p2p/{PEER}" for n in (1, 2))
    relayed = f"/dns6/a.test/tcp/1/p2p/{RELAY}/p2p-circuit/p2p/{PEER}"

    order = in_dial_order([configured, private], [relayed], ["/ip4/10.0.0.1/tcp/1"])

    assert order == (configured, relayed, private)
    assert str(parse_peer_address(relayed)) == relayed


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"announce": ("/ip4/0.0.0.0/tcp/1",)}, "cannot dial a wildcard"),
        ({"announce": ("/dns4/a.test/tcp/1",), "listen": ()}, "requires an address"),
        ({"listen": ("/dns4/a.test/tcp/1",)}, "cannot listen on a host name"),
        ({"mdns": True}, "requires a non-loopback IPv4 address"),
        ({"group": "friends"}, "p2p.group: "),
    ],
)
def test_unusable_address_settings_are_rejected(settings, message):
    with pytest.raises(ConfigError, match=message):
        P2PConfig(**settings)


@pytest.mark.parametrize(("peer_id", "ips"), [(PEER, ["192.168.1.7"]), ("x", [])])
@pytest.mark.threat("forged-mdns")
def test_mdns_record_yields_only_addresses_in_local_subnets(peer_id, ips):
    info = ServiceInfo(
        SERVICE_TYPE,
        f"peer.{SERVICE_TYPE}",
        port=4101,
        properties={"id": peer_id},
        parsed_addresses=["127.0.0.1", "198.51.100.2", "192.168.1.7"],
    )

    assert [address.ip for address in dialable_addresses(info, INTERFACES)] == ips


@pytest.mark.parametrize(
    ("used_s", "used_bytes", "setting"),
    [(5, 100 << 20, "relay_circuit_bytes"), (59, 0, "relay_circuit_s"), (50, 9, None)],
)
def test_circuit_usage_names_exhausted_limit(used_s, used_bytes, setting):
    note = CircuitUsage(RELAY, 60, 100 << 20, used_s, used_bytes).exhausted_limit()

    assert note is None if setting is None else f"(p2p.{setting})" in note
    assert CircuitUsage(RELAY, 0, 0, used_s, used_bytes).exhausted_limit() is None


def test_interfaces_survive_the_limit_of_open_files(monkeypatch):
    def fail(_period):
        raise OSError(errno.EMFILE, "Too many open files")

    before = local_interfaces()
    monkeypatch.setattr("zerostate.p2p.interfaces._read_interfaces", fail)

    assert local_interfaces() == before


@asynccontextmanager
async def discovering(monkeypatch):
    """Run discovery without sockets, with one neighbour; yield it and the dial times."""

    async def run_inline(function, *arguments):
        return function(*arguments)

    async def connect(_address):
        dialled_s.append(trio.current_time())

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    context = Mock(presence=(), config=P2PConfig(), counts=Counter())
    context.access.refusal.return_value = context.relay_to.return_value = None
    dialled_s, discovery = [], LanDiscovery(context, connect)
    discovery._open, discovery._own_addresses = Mock(), lambda: ["home"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(discovery.run)
        discovery._update("a", (parse_peer_address(f"/ip4/10.0.0.2/tcp/1/p2p/{PEER}"),))
        yield discovery, dialled_s
        nursery.cancel_scope.cancel()


async def test_mdns_forgets_the_peers_of_a_network_that_the_host_has_left(
    autojump_clock, monkeypatch
):
    async with discovering(monkeypatch) as (discovery, dialled_s):
        await trio.sleep(5)
        assert dialled_s
        discovery._own_addresses = lambda: ["office"]
        await trio.sleep(5)
        dialled_s.clear()
        await trio.sleep(600)

    assert not dialled_s


@pytest.mark.parametrize(
    ("session_s", "relay", "is_reset"),
    [
        (STABLE_SESSION_S + 5, None, True),
        (STABLE_SESSION_S - 5, None, False),
        (STABLE_SESSION_S + 5, RELAY, False),
    ],
    ids=["stable", "short", "relayed"],
)
async def test_mdns_backoff_is_reset_only_by_a_stable_direct_connection(
    autojump_clock, monkeypatch, session_s, relay, is_reset
):
    async with discovering(monkeypatch) as (discovery, dialled_s):
        context = discovery._context
        await trio.sleep(120)  # reaches the maximum backoff
        context.presence, context.relay_to.return_value = (PEER,), relay
        await trio.sleep(session_s)
        context.presence = ()
        dialled_s.clear()
        await trio.sleep(90)

    is_fast = dialled_s[1] - dialled_s[0] < context.config.redial_cap_s / 2
    assert is_fast == is_reset


def test_mdns_resolution_timeout_does_not_remove_a_peer():
    changes, responder, info = [], Mock(), object()
    responder.get_service_info.side_effect = [info, None]
    listener = _Listener(lambda _name, change: changes.append(change))

    listener.add_service(responder, SERVICE_TYPE, "a")
    listener.update_service(responder, SERVICE_TYPE, "a")
    assert changes == [info]
    listener.remove_service(responder, SERVICE_TYPE, "a")
    assert changes == [info, None]
