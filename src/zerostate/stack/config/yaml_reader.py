"""A YAML reader that reports errors with line numbers and hints."""

import re
import unicodedata
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, final

import yaml

from zerostate._base.control_characters import (
    describe_invisible,
    is_invisible,
    looks_ascii_but_is_not,
)
from zerostate._base.settings_file import did_you_mean
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_composer import Loader, compose

_UNQUOTED: Final = re.compile(r"^[\s-]*([\w.]+):\s*\{(?!\s*[\w.]+:\s)")
"""An unquoted string that starts with a brace, which YAML parses as a mapping."""

_TAB: Final = re.compile(r"^ *\t")
_SYNTAX_SPACE: Final = re.compile(r"(?:^|^-|^[\w.]+:)[^\0-\x7f]|[^\0-\x7f](?:#|$)")
"""A non-ASCII space in a position where an ASCII space would be YAML syntax."""

_NON_ASCII_SYNTAX: Final = re.compile(
    r"""(?m)^[ -]*(?:[\w./-]+: *)?[^\0-\x7f]|["'\]}] *[^\0-\x7f]"""
)
"""A non-ASCII character before a key or a value, or after a closing quote or bracket."""

_NULL: Final = "tag:yaml.org,2002:null"


@final
class YamlDocument:
    """The node tree of a YAML file, with accessors that raise located errors."""

    def __init__(self, text: str, path: Path) -> None:
        """Parse `text`, which may use any line endings.

        Raises:
            ConfigError: The YAML is invalid; reports the path, line and cause.
        """
        self._path = path
        self._lines = re.split(r"\r\n|\r|\n", text)
        # PyYAML's line numbers also count U+0085, U+2028 and U+2029; editors do not.
        self._line_starts = [end.end() for end in re.finditer(r"\r\n|\r|\n", text)]
        try:
            self.root: Final = compose(text)
        except yaml.MarkedYAMLError as error:
            raise self._syntax_error(error, text) from error
        except yaml.reader.ReaderError as error:
            raise self._invisible_error(error.position, text[error.position]) from error
        except RecursionError as error:
            raise ConfigError(f"{path}: nested too deeply") from error
        if not text.isascii():
            self._check_unquoted(text)

    def error(self, node: yaml.Node | None, problem: str) -> ConfigError:
        """Build a `ConfigError` located at `node` that names any invisible character in it."""
        if isinstance(node, yaml.ScalarNode) and describe_invisible(node.value):
            problem += f"; it contains the {describe_invisible(node.value)}"
        return ConfigError(self.place(node) + problem)

    def place(self, node: yaml.Node | None) -> str:
        """Return the message prefix for `node`: the path and, if known, the line."""
        return (
            f"{self._path}: " if node is None else self._location(node.start_mark.index)
        )

    def line(self, node: yaml.Node) -> int:
        """Return the 1-based line number on which `node` starts."""
        return bisect_right(self._line_starts, node.start_mark.index) + 1

    def is_null(self, node: yaml.Node) -> bool:
        return node.tag == _NULL

    def entries(
        self, node: yaml.Node | None, known: Sequence[str], what: str
    ) -> dict[str, yaml.Node]:
        """Return a mapping's values by key, omitting null values.

        Args:
            node: The mapping.
            known: The allowed keys; empty to allow any.
            what: The mapping's name in error messages.

        Raises:
            ConfigError: `node` is not a mapping, or has a duplicate or unknown key.
        """
        expected = (
            f"{what}: expected {', '.join(f'{key}:' for key in known) or 'names'}"
        )
        if node is None:
            raise ConfigError(f"{self._path}: file is empty; {expected}")
        if not isinstance(node, yaml.MappingNode):
            raise self.error(node, f"{expected}, found {_describe(node)}")
        values: dict[str, yaml.Node] = {}
        for key, value in node.value:
            name = key.value if isinstance(key, yaml.ScalarNode) else None
            if name is None or (known and name not in known):
                hint = did_you_mean(name or "", known)
                raise self.error(key, f"{expected}, found {_describe(key)}{hint}")
            if name in values:
                raise self.error(key, f"{what}: {name} is given twice")
            values[name] = value
        return {name: value for name, value in values.items() if value.tag != _NULL}

    def optional_entries(
        self, node: yaml.Node, what: str
    ) -> dict[str, yaml.Node | None]:
        """Like `entries`, but allow any key and return null values as None."""
        if self.is_null(node):
            return {}
        values = self.entries(node, (), what)
        return {key.value: values.get(key.value) for key, _ in node.value}

    def items(self, node: yaml.Node, what: str) -> Iterable[yaml.Node]:
        """Return the items of a list, or raise `ConfigError`."""
        if not isinstance(node, yaml.SequenceNode):
            raise self.error(
                node, f"{what}: expected a list, with “- ” before each item"
            )
        return list(node.value)

    def text(self, node: yaml.Node, what: str) -> str:
        """Return the source text of a string, number or boolean, or raise `ConfigError`."""
        if not isinstance(node, yaml.ScalarNode):
            actual = _describe(node)
            hint = "; put it in quotes" if isinstance(node, yaml.MappingNode) else ""
            raise self.error(node, f"{what}: expected text, found {actual}{hint}")
        return str(node.value)

    def _check_unquoted(self, text: str) -> None:
        """Reject an invisible character that changes an unquoted key or ASCII value.

        Such a key or value would silently match nothing. Prose keeps its no-break spaces.
        """
        for token in yaml.scan(text, Loader=Loader):
            if not (isinstance(token, yaml.ScalarToken) and token.plain):
                continue
            assert token.start_mark and token.end_mark  # noqa: S101, PT018  # the scanner sets both
            start = token.start_mark.index
            written = text[start : token.end_mark.index]
            if not looks_ascii_but_is_not(written):
                continue
            for offset, char in enumerate(written):
                if not char.isascii() and unicodedata.category(char) != "Zs":
                    raise self._invisible_error(start + offset, char)
            if space := _SYNTAX_SPACE.search(written):
                raise self._invisible_error(start + space.end() - 1, space[0])

    def _invisible_error(self, index: int, text: str) -> ConfigError:
        return ConfigError(
            f"{self._location(index)}{describe_invisible(text)}; delete it, or replace it"
            " with an ordinary space"
        )

    def _syntax_error(self, error: yaml.MarkedYAMLError, text: str) -> ConfigError:
        mark = error.problem_mark or error.context_mark
        index = mark.index if mark else 0
        line = self._lines[bisect_right(self._line_starts, index)]
        # The parser may fail several lines after the character that has caused it.
        for found in _NON_ASCII_SYNTAX.finditer(text, 0, index + len(line)):
            if is_invisible(char := found[0][-1]):
                return self._invisible_error(found.end() - 1, char)
        if _TAB.match(line):
            cause = "indented with a tab; YAML must be indented with spaces"
        elif unquoted := _UNQUOTED.match(line):
            cause = f"put the text after {unquoted[1]}: in quotes, because it starts with “{{”"
        elif (error.problem or "").startswith("found undefined"):
            # PyYAML would quote the name, which is often the start of a password.
            cause = "undefined alias or tag; text that starts with * or ! needs quotes"
        else:
            cause = f"not YAML: {error.problem or error.context}"
            if "mapping values" in cause:
                cause += "; text with a colon and a space in it needs quotes"
        return ConfigError(self._location(index) + cause)

    def _location(self, index: int) -> str:
        return f"{self._path}: line {bisect_right(self._line_starts, index) + 1}: "


def _describe(node: yaml.Node) -> str:
    match node:
        case yaml.ScalarNode(value=value):
            return f"“{str(value)[:80]}”"
        case yaml.SequenceNode():
            return "a list"
        case _:
            return "a mapping"
