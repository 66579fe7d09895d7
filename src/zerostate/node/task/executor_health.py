"""The conditions that prevent an executor from running any task."""

import logging
from typing import Final, final

import trio

from zerostate.errors import StoreUnavailableError
from zerostate.node.task.results import ResultOutbox
from zerostate.p2p import PeerNode

CHECK_INTERVAL_S: Final = 1.0

DRAINING: Final = "the executor is shutting down, and accepts no new tasks"

_logger: Final = logging.getLogger("zerostate.node")


@final
class ExecutorHealth:
    """Periodic check of an executor's disk and clock, which logs each change."""

    def __init__(self, peers: PeerNode, results: ResultOutbox) -> None:
        self._peers: Final = peers
        self._results: Final = results
        self.problems: dict[str, str] = {}
        """The description of each current problem, by its kind: ``disk``, ``clock`` or ``drain``."""
        self.is_draining = False

    async def run(self) -> None:
        while True:
            earlier, self.problems = self.problems, self._find_problems()
            for kind in self.problems.keys() - earlier.keys():
                _logger.warning("executor unusable: %s", self.problems[kind])
            for kind in earlier.keys() - self.problems.keys():
                _logger.info("executor no longer reports a %s problem", kind)
            await trio.sleep(CHECK_INTERVAL_S)

    def _find_problems(self) -> dict[str, str]:
        problems = {"drain": DRAINING} if self.is_draining else {}
        try:
            self._results.require_free_space()
        except StoreUnavailableError as exc:
            problems["disk"] = str(exc)
        # If any peer agrees with this clock, the other clocks are the wrong ones.
        if skew := self._peers.health.describe_skew(only_if_all=True):
            problems["clock"] = skew
        return problems
