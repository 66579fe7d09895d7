"""Hot reloading of the rules file."""

import logging
import os
from pathlib import Path
from typing import Final, final

from zerostate._base.files import file_stamp
from zerostate._base.settings_file import read_text
from zerostate.errors import ConfigError
from zerostate.stack.alerts.rules import RulesFile, parse_rules
from zerostate.stack.pipelines.config.references import ReferenceExpander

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
        self._files = [path]
        self._stamps = self._seen = [file_stamp(path)]
        self.rules = self._read()
        self.problem = ""

    def look(self) -> bool:
        """Reload the file if it or a file of secrets has changed, and return whether it did.

        This method blocks. A changed file is read only once two consecutive calls see
        the same version, because it may still be being written.
        """
        before, self._seen = self._seen, list(map(file_stamp, self._files))
        if self._seen[0] is None or self._seen == self._stamps or self._seen != before:
            return False
        self._stamps = self._seen
        try:
            self.rules = self._read()
        except ConfigError as error:
            self.problem = str(error)
            _log.error("alerts: reload failed, keeping the previous rules: %s", error)
            return False
        self.problem = ""
        _log.warning("alerts: reloaded %s", self.path)
        return True

    def _read(self) -> RulesFile:
        expander = ReferenceExpander(os.environ)
        try:
            rules = parse_rules(read_text(self.path), self.path, expander)
        finally:
            files = [self.path, *sorted(expander.files)]
            if files != self._files:
                self._files = files
                self._stamps = [self._stamps[0], *map(file_stamp, files[1:])]
        for warning in rules.warnings:
            _log.warning("alerts: %s", warning)
        return rules
