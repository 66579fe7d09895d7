"""Expansion of ``${env:NAME}`` and ``${file:PATH}`` in configuration values."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, final

from zerostate._base.settings_file import read_text
from zerostate.errors import ConfigError

_REFERENCE: Final = re.compile(r"\$\$|\$\{([^}]*)\}")
_VARIABLE: Final = re.compile(r"(?:env:)?([A-Za-z_]\w*)(?::-(.*))?", re.DOTALL)
_PROVIDER: Final = re.compile(r"\$\{(?:env|file|https?|yaml):[^}]*\}")


@final
class ReferenceExpander:
    """Reference expander. `unset` collects the undefined variables that had no default."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self.unset: Final[set[str]] = set()

    def expand(self, text: str) -> str:
        """Return `text` with its references replaced, and ``$$`` as a dollar sign.

        Raises:
            ValueError: A reference is unsupported, or its file is unreadable.
        """
        return _REFERENCE.sub(self._replacement, text)

    def _replacement(self, reference: re.Match[str]) -> str:
        if reference[1] is None:
            return "$"
        value = self._resolve(reference[1])
        if "${" in reference[1] or _PROVIDER.search(value):
            raise ValueError(
                f"{reference[0][:80]} contains or expands to another reference, which is "
                "not supported; refer to the variable or file directly"
            )
        return value

    def _resolve(self, uri: str) -> str:
        if uri.startswith("file:") and "${" not in uri:
            try:
                # Strip the trailing newline that editors and `echo` add.
                return read_text(Path(uri.removeprefix("file:"))).rstrip("\r\n")
            except ConfigError as error:
                raise ValueError(str(error)) from error
        variable = _VARIABLE.fullmatch(uri)
        if variable is None:
            raise ValueError(
                f"${{{uri[:80]}}} is not supported; expected ${{env:NAME}}, "
                "${env:NAME:-default} or ${file:PATH}, or $$ for a dollar sign"
            )
        name, default = variable.groups()
        if default is None and name not in self._environ:
            self.unset.add(name)
        return self._environ.get(name) or default or ""
