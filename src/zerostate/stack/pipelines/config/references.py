"""Expansion of ``${env:NAME}``, ``${file:PATH}`` and ``${yaml:TEXT}`` in configuration values."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, final

from zerostate._base.settings_file import read_text
from zerostate.errors import ConfigError

MAX_REFERENCES: Final = 1000
"""Maximum number of references in one value, including indirect ones, as in the Collector."""

MAX_DEPTH: Final = 32
"""Maximum length of a chain of variables and files that refer to each other."""

_TOKEN: Final = re.compile(r"(\$\$|\$\{|\})")
_VARIABLE: Final = re.compile(r"(?:env:)?([A-Za-z_]\w*)(?::-(.*))?", re.DOTALL)
_PROVIDER: Final = re.compile(r"\$\{(?:env|file|https?|yaml):[^}]*\}")


@final
class ReferenceExpander:
    """Reference expander.

    Attributes:
        unset: The undefined variables that had no default.
        empty: A description of each reference that had neither a value nor a default.
        files: The files that were referred to.
    """

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self._count = 0
        self.unset: Final[set[str]] = set()
        self.empty: Final[list[str]] = []
        self.files: Final[set[Path]] = set()

    def expand(self, text: str) -> str:
        """Return `text` with its references replaced, innermost first, and ``$$`` as ``$``.

        The value of a variable or file is expanded too if it contains a reference with a
        provider. Otherwise it is literal, so that a password may contain ``$$`` or ``${``.

        Raises:
            ValueError: A reference is unsupported or circular, or its file is unreadable.
        """
        self._count = 0
        return self._expand(text, 0)

    def _expand(self, text: str, depth: int) -> str:
        # The output so far, followed by the text of each unclosed reference.
        levels: list[list[str]] = [[]]
        for token in _TOKEN.split(text):
            if token == "${":  # noqa: S105  # not a password
                levels.append([])
            elif token == "}" and levels[1:]:  # noqa: S105  # likewise
                value = self._value("".join(levels.pop()), depth)
                levels[-1].append(value)
            else:
                levels[-1].append("$" if token == "$$" else token)  # noqa: S105  # likewise
        return "${".join(map("".join, levels))

    def _value(self, uri: str, depth: int) -> str:
        self._count += 1
        if self._count > MAX_REFERENCES or depth > MAX_DEPTH:
            raise ValueError(
                f"more than {MAX_REFERENCES} references or {MAX_DEPTH} levels of them; "
                "check for a variable or file that refers to itself"
            )
        value = self._resolve(uri)
        return self._expand(value, depth + 1) if _PROVIDER.search(value) else value

    def _resolve(self, uri: str) -> str:
        if uri.startswith("yaml:"):
            return uri.removeprefix("yaml:")
        if uri.startswith("file:"):
            self.files.add(path := Path(uri.removeprefix("file:")))
            try:
                # Strip the trailing newline that editors and `echo` add.
                text = read_text(path).rstrip("\r\n")
            except ConfigError as error:
                raise ValueError(str(error)) from error
            if not text.strip():
                self.empty.append(f"the file {path} is empty")
            return text
        variable = _VARIABLE.fullmatch(uri)
        if variable is None:
            # The rest may come from a nested reference to a secret.
            name = uri.partition(":-")[0]
            raise ValueError(
                f"${{{name[:80]}}} is not supported; expected ${{env:NAME}}, "
                "${env:NAME:-default} or ${file:PATH}, or $$ for a dollar sign"
            )
        name, default = variable.groups()
        if default is None and name not in self._environ:
            self.unset.add(name)
            self.empty.append(f"the variable {name} is not set")
        elif default is None and not self._environ[name].strip():
            self.empty.append(f"the variable {name} is empty")
        return self._environ.get(name) or default or ""
