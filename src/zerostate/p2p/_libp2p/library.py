"""Loads py-libp2p without the parts that we do not use.

They take half of its loading time, which would delay the start of every peer: QUIC,
WebSockets, mDNS, UPnP, certificates from the internet, and DNS names, which
`zerostate.p2p.address` does not accept.
"""

from typing import Never

from zerostate._base.stub_imports import Unused, standing_in


class _NoNames:
    """Replaces the resolver of names, of which each swarm creates one."""

    async def resolve(self, *_arguments: object, **_options: object) -> list[Never]:
        """Return no address, for any name."""
        return []


_UNUSED = {
    "libp2p.discovery.mdns.mdns": ("MDNSDiscovery", "create_mdns_discovery"),
    "libp2p.discovery.upnp.upnp": ("UpnpManager",),
    "libp2p.security.tls.autotls.acme": ("ACMEClient", "compute_b36_peer_id"),
    "libp2p.security.tls.autotls.broker": ("BrokerClient",),
    "libp2p.transport.quic.config": ("QUICTransportConfig",),
    "libp2p.transport.quic.exceptions": (
        "QUICStreamClosedError",
        "QUICStreamResetError",
    ),
    "libp2p.transport.quic.stream": ("QUICStream",),
    "libp2p.transport.quic.transport": ("QUICTransport",),
    "libp2p.transport.quic.utils": ("is_quic_multiaddr",),
    "libp2p.transport.websocket.transport": ("WebsocketTransport",),
}

with standing_in(
    {
        "multiaddr.resolvers": {"DNSResolver": _NoNames},
        **{module: dict.fromkeys(names, Unused) for module, names in _UNUSED.items()},
    }
):
    import libp2p  # noqa: F401  # loaded for its submodules' importers
