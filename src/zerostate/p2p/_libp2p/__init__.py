"""py-libp2p implementation of `zerostate.p2p.host`; the only importer of libp2p and multiaddr."""

import zerostate.p2p._libp2p.library  # noqa: F401  # before anything else loads libp2p
from zerostate.p2p._libp2p.startup import libp2p_host as libp2p_host

__all__ = ["libp2p_host"]
