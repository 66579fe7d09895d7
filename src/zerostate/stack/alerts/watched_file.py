"""Hot reloading of the rules file."""

import logging
import os
from pathlib import Path
from typing import Final, final

from zerostate.errors import ConfigError
from zerostate.stack.alerts.rules import RulesFile, read_rules

_Stamp = tuple[int, int, int]

_log: Final = logging.getLogger(__name__)


@final
class WatchedRules:
    """The active rules: the last valid version of a rules file.

    Attributes:
        path: The rules file.
        rules: The active rules.
        problem: The error from the last reload, or empty if it succeeded.
    """

    def __init__(self, path: Path) -> None:
        """Load the rules file.

        Raises:
            ConfigError: The file is unreadable or invalid.
        """
        self.path: Final = path
        self._stamp = self._seen = _stamp(path)
        self.rules: RulesFile = read_rules(path)
        self.problem = ""

    def look(self) -> bool:
        """Reload the file if it has changed, and return whether new rules were loaded.

        This method blocks. A changed file is read only once two consecutive calls see
        the same version, because it may still be being written.
        """
        before, self._seen = self._seen, _stamp(self.path)
        if self._seen in (None, self._stamp) or self._seen != before:
            return False
        self._stamp = self._seen
        try:
            self.rules = read_rules(self.path)
        except ConfigError as error:
            self.problem = str(error)
            _log.error("alerts: reload failed, keeping the previous rules: %s", error)
            return False
        self.problem = ""
        _log.warning("alerts: reloaded %s", self.path)
        return True


def _stamp(path: Path) -> _Stamp | None:
    try:
        stat = os.stat(path)  # noqa: PTH116  # a single system call
    except OSError:
        return None
    return stat.st_ino, stat.st_mtime_ns, stat.st_size
