"""libp2p's logging does not interleave with the JSON log output."""

import subprocess
import sys


def test_libp2p_logs_stay_suppressed_after_import():
    code = """
import logging
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig
from zerostate.p2p.logs import quiet_libp2p_logs
quiet_libp2p_logs()
from zerostate.p2p._libp2p import libp2p_host
libp2p_host(P2PConfig(), Identity(bytes(32)))
for name in ("libp2p", "libp2p.network.swarm", "multiaddr"):
    logging.getLogger(name).warning("noise")
    assert not logging.getLogger(name).isEnabledFor(logging.CRITICAL)
"""
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, "")
