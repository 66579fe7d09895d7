"""Hot reloading of the rules file and the saved destinations."""

import logging
import os
from dataclasses import replace
from pathlib import Path
from typing import Final, final

from zerostate._base.files import file_stamp
from zerostate._base.settings_file import read_text
from zerostate.errors import ConfigError
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.rules import RulesFile, parse_rules
from zerostate.stack.alerts.saved_destinations import SavedDestinations
from zerostate.stack.pipelines.config.references import ReferenceExpander

_log: Final = logging.getLogger(__name__)


@final
class WatchedRules:
    """The active rules: the last valid version of a rules file, and the saved destinations.

    Attributes:
        path: The rules file, if there is one.
        rules: The active rules and destinations.
        problem: The error from the last reload of the file, or empty if it succeeded.
    """

    def __init__(self, path: Path | None) -> None:
        self.path: Final = path
        self.saved: SavedDestinations | None = None
        self._files = [path] if path else []
        self._stamps = self._seen = list(map(file_stamp, self._files))
        self.rules = self._of_file = self._read(path) if path else RulesFile(())
        self.problem = ""

    def include(self, saved: SavedDestinations) -> None:
        """Add the destinations of `saved` to those of the file, now and at each reload."""
        self.saved = saved
        self.merge()

    def look(self) -> bool:
        """Reload what has changed, including files of secrets; return whether anything did.

        This method blocks. A changed rules file is read only once two consecutive calls
        see the same version, because it may still be being written.
        """
        is_reloaded = self._reload(self.path) if self.path else False
        if self.saved:
            self.saved.refresh()
        return self.merge() or is_reloaded

    def merge(self) -> bool:
        """Apply the saved destinations without I/O, and return whether `rules` changed.

        If the file has the same address for all environments, only its settings apply.
        """
        before, rules = self.rules, self._of_file
        if saved := self.saved:
            added = (each for each in saved.destinations if not self.override_of(each))
            rules = replace(
                rules,
                destinations=(*rules.destinations, *added),
                warnings=tuple(filter(None, (*rules.warnings, saved.problem))),
            )
        self.rules = rules
        return rules != before

    def twins_of(self, destination: Destination) -> list[Destination]:
        """Return the destinations of the file that have the address of `destination`."""
        return list(filter(destination.is_twin_of, self._of_file.destinations))

    def override_of(self, destination: Destination) -> Destination | None:
        """Return a twin in the file that leaves nothing for a saved `destination`."""
        twins = self.twins_of(destination)
        return next((each for each in twins if not each.settings.environment), None)

    def _reload(self, path: Path) -> bool:
        before, self._seen = self._seen, list(map(file_stamp, self._files))
        if self._seen[0] is None or self._seen == self._stamps or self._seen != before:
            return False
        self._stamps = self._seen
        try:
            self._of_file = self._read(path)
        except ConfigError as error:
            self.problem = str(error)
            _log.error("alerts: reload failed, keeping the previous rules: %s", error)
            return False
        self.problem = ""
        _log.warning("alerts: reloaded %s", path)
        return True

    def _read(self, path: Path) -> RulesFile:
        expander = ReferenceExpander(os.environ)
        try:
            rules = parse_rules(read_text(path), path, expander)
        finally:
            files = [path, *sorted(expander.files)]
            if files != self._files:
                self._files = files
                self._stamps = [self._stamps[0], *map(file_stamp, files[1:])]
        for warning in rules.warnings:
            _log.warning("alerts: %s", warning)
        return rules
