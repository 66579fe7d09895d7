"""``python -m zerostate.node --config FILE``: run one peer as a process.

Standard output follows the protocol of `zerostate._base.launcher`; the ready line
contains ``peer_id``, ``addresses``, ``control`` and ``ops``. Logs go to standard error
as JSON lines, with trace and domain ids.
"""

import argparse
import logging
import os
import sys
from pathlib import Path
from typing import Final

from zerostate._base.launcher import launch, report_ready
from zerostate.errors import UnsupportedPlatformError
from zerostate.node.process import ready_fields, run_until_signalled
from zerostate.telemetry.logs import configure_stdlib_logs

_SERVICE: Final = "zerostate.node"
"""The ``service`` field of log lines until the configuration is loaded."""

_logger: Final = logging.getLogger("zerostate.node")


def main() -> int:
    arguments = _parse_arguments()
    configure_stdlib_logs(service=_SERVICE)
    parent_pid = os.getppid()

    def serve() -> None:
        if sys.platform != "linux":
            raise UnsupportedPlatformError("nodes are only supported on Linux")
        run_until_signalled(
            arguments.config,
            lambda config, ready: report_ready(ready_fields(config, ready)),
            parent_pid=parent_pid,
            verbose=arguments.verbose,
        )

    return launch(
        serve, log=lambda error: _logger.error("ended: %s: %s", error.code, error)
    )


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m zerostate.node")
    parser.add_argument("--config", type=Path, required=True, help="JSON or TOML")
    parser.add_argument("--verbose", action="store_true", help="also show libp2p logs")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
