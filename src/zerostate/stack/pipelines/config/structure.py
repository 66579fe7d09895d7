"""Normalisation of the shorthands in a Collector configuration's node tree."""

from typing import Final

import yaml

from zerostate.stack.pipelines.settings import SettingsReader

_SEPARATOR: Final = "::"

_SERVICE_DEPTH: Final = 4
"""Depth of ``service.pipelines.NAME.exporters``, down to which no value is a string."""


def normalise(root: yaml.Node | None, reader: SettingsReader) -> None:
    """Expand ``a::b`` keys and included sections, and drop the ``x-`` keys that hold anchors.

    Raises:
        ConfigError: An included section cannot be read.
    """
    if isinstance(root, yaml.MappingNode):
        root.value = [
            pair for pair in root.value if not str(pair[0].value).startswith("x-")
        ]
        _normalise(root, reader, ())


def _normalise(
    mapping: yaml.Node, reader: SettingsReader, path: tuple[str, ...]
) -> None:
    if not isinstance(mapping, yaml.MappingNode):
        return
    entries = [pair for pair in mapping.value if not _is_nested(pair[0])]
    for key, value in mapping.value:
        if _is_nested(key):
            _nest(entries, key, value)
    mapping.value = []
    for key, written in entries:
        inner = (*path, str(key.value))
        is_structure = len(inner) <= (_SERVICE_DEPTH if inner[0] == "service" else 1)
        value = written
        if is_structure and "telemetry" not in inner:
            value = reader.included(written, ".".join(inner))
        _normalise(value, reader, inner)
        mapping.value.append((key, value))


def _is_nested(key: yaml.Node) -> bool:
    return isinstance(key, yaml.ScalarNode) and _SEPARATOR in key.value


def _nest(
    entries: list[tuple[yaml.Node, yaml.Node]], key: yaml.Node, value: yaml.Node
) -> None:
    """Add ``first::rest: value`` to `entries` as ``first: {rest: value}``."""
    first, rest = (
        yaml.ScalarNode(key.tag, name, key.start_mark, key.end_mark)
        for name in key.value.split(_SEPARATOR, 1)
    )
    pairs = [(rest, value)]
    for index, (name, existing) in enumerate(entries):
        if name.value == first.value and isinstance(existing, yaml.MappingNode):
            # The existing mapping may be shared through an alias, so it is copied.
            pairs = existing.value + pairs
            del entries[index]
            break
    tag = yaml.resolver.BaseResolver.DEFAULT_MAPPING_TAG
    entries.append((first, yaml.MappingNode(tag, pairs, key.start_mark, key.end_mark)))
