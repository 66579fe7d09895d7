"""YAML as people write it: nodes that know their lines, and messages that help."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, final

import yaml

from zerostate._base.settings_file import did_you_mean
from zerostate.errors import ConfigError

_UNQUOTED: Final = re.compile(r"^[\s-]*([\w.]+):\s*\{(?!\s*[\w.]+:\s)")
"""A text that begins with a brace, which YAML takes for names with values."""

_TAB: Final = re.compile(r"^ *\t")
_NULL: Final = "tag:yaml.org,2002:null"


@final
class YamlText:
    """The nodes of one file, and errors that name their places in it."""

    def __init__(self, text: str, path: Path) -> None:
        """Read `text`, which may have any line ends.

        Raises:
            ConfigError: It is not YAML; names `path`, the line and the cause.
        """
        self._path = path
        self._lines = re.split(r"\r\n|\r|\n", text)
        try:
            # The slower one of two parsers: the other has no limit of nesting.
            self.root: Final = yaml.compose(text, Loader=yaml.SafeLoader)
        except yaml.MarkedYAMLError as error:
            raise self._not_yaml(error) from error
        except RecursionError as error:
            raise ConfigError(f"{path}: nested too deeply") from error
        except yaml.YAMLError as error:
            cause = str(error).splitlines()[0]
            raise ConfigError(f"{path}: not YAML: {cause}") from error

    def error(self, node: yaml.Node | None, problem: str) -> ConfigError:
        """Return the error for a problem with `node`."""
        return ConfigError(self.place(node) + problem)

    def place(self, node: yaml.Node | None) -> str:
        """Return the beginning of a message about `node`: its file, and its line if any."""
        return f"{self._path}: " if node is None else self._place(node.start_mark.line)

    def is_null(self, node: yaml.Node) -> bool:
        """Return whether `node` has no value."""
        return node.tag == _NULL

    def entries(
        self, node: yaml.Node | None, known: Sequence[str], what: str
    ) -> dict[str, yaml.Node]:
        """Return the values of a mapping by their keys; those without a value are left out.

        Args:
            node: The mapping.
            known: The keys that it may have; none for any.
            what: How messages call it.

        Raises:
            ConfigError: It is something else, or has a key twice or one not `known`.
        """
        expected = (
            f"{what}: expected {', '.join(f'{one}:' for one in known) or 'names'}"
        )
        if node is None:
            raise ConfigError(f"{self._path}: is empty; {expected}")
        if not isinstance(node, yaml.MappingNode):
            raise self.error(node, f"{expected}, found {_described(node)}")
        found: dict[str, yaml.Node] = {}
        for key, value in node.value:
            name = key.value if isinstance(key, yaml.ScalarNode) else None
            if name is None or (known and name not in known):
                hint = did_you_mean(name or "", known)
                raise self.error(key, f"{expected}, found {_described(key)}{hint}")
            if name in found:
                raise self.error(key, f"{what}: {name} is given twice")
            found[name] = value
        return {name: value for name, value in found.items() if value.tag != _NULL}

    def optional_entries(
        self, node: yaml.Node, what: str
    ) -> dict[str, yaml.Node | None]:
        """Return all values of a mapping by their keys, None for those without a value.

        Raises:
            ConfigError: As for `entries`.
        """
        if self.is_null(node):
            return {}
        given = self.entries(node, (), what)
        return {key.value: given.get(key.value) for key, _ in node.value}

    def items(self, node: yaml.Node, what: str) -> Iterable[yaml.Node]:
        """Return the items of a list.

        Raises:
            ConfigError: It is something else.
        """
        if not isinstance(node, yaml.SequenceNode):
            raise self.error(
                node, f"{what}: expected a list, with “- ” before each item"
            )
        return list(node.value)

    def text(self, node: yaml.Node, what: str) -> str:
        """Return a text, number or truth value as it is written.

        Raises:
            ConfigError: It is something else.
        """
        if not isinstance(node, yaml.ScalarNode):
            found = _described(node)
            hint = "; put it in quotes" if isinstance(node, yaml.MappingNode) else ""
            raise self.error(node, f"{what}: expected text, found {found}{hint}")
        return str(node.value)

    def _not_yaml(self, error: yaml.MarkedYAMLError) -> ConfigError:
        mark = error.problem_mark or error.context_mark
        number = mark.line if mark else 0
        line = self._lines[number] if number < len(self._lines) else ""
        if _TAB.match(line):
            cause = "indented with a tab; YAML is indented with blanks"
        elif unquoted := _UNQUOTED.match(line):
            cause = (
                f"put the text after {unquoted[1]}: in quotes, for it begins with “{{”"
            )
        else:
            cause = f"not YAML: {error.problem or error.context}"
            if "mapping values" in cause:
                cause += "; text with a colon and a blank in it needs quotes"
        return ConfigError(self._place(number) + cause)

    def _place(self, line: int) -> str:
        return f"{self._path}: line {line + 1}: "


def _described(node: yaml.Node) -> str:
    match node:
        case yaml.ScalarNode(value=value):
            return f"“{str(value)[:80]}”"
        case yaml.SequenceNode():
            return "a list"
        case _:
            return "names with values"
