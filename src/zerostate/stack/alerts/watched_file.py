"""Hot reloading of the rules file."""

import logging
from pathlib import Path
from typing import Final, final

from zerostate._base.files import file_stamp
from zerostate.errors import ConfigError
from zerostate.stack.alerts.rules import RulesFile, read_rules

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
        self.path: Final = path
        self._stamp = self._seen = file_stamp(path)
        self.rules: RulesFile = read_rules(path)
        self.problem = ""

    def look(self) -> bool:
        """Reload the file if it has changed, and return whether new rules were loaded.

        This method blocks. A changed file is read only once two consecutive calls see
        the same version, because it may still be being written.
        """
        before, self._seen = self._seen, file_stamp(self.path)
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
