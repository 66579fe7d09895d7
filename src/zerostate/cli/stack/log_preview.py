"""The sample of ``zerostate logs --delete``, with the attributes by which records match."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import unquote_plus

from zerostate.cli.stack.logs import lines_of
from zerostate.cli.text import display_name

_MAX_COLUMNS: Final = 100


def preview_lines(
    words: Sequence[str], records: Sequence[Mapping[str, object]]
) -> Iterator[str]:
    for record, (line, _) in zip(reversed(records), lines_of(records), strict=True):
        keys = display_name(", ".join(_matching_keys(record, words)), _MAX_COLUMNS, "")
        yield f"{line}  [matches in {keys}]" if keys else line


def _matching_keys(record: Mapping[str, object], words: Sequence[str]) -> Iterator[str]:
    for owner in (record, record.get("resource"), record.get("scope")):
        attributes = owner.get("attributes", ()) if isinstance(owner, Mapping) else ()
        for attribute in attributes:
            searched = attribute if owner is record else attribute["value"]
            texts = [text.lower() for text in _texts(searched)]
            texts += [unquote_plus(text).lower() for text in texts]
            if any(word.lower() in text for word in words for text in texts):
                yield attribute["key"]


def _texts(node: object) -> Iterator[str]:
    """Yield the keys and scalars of an OTLP/JSON attribute or value."""
    if isinstance(node, Mapping | list):
        for child in node.values() if isinstance(node, Mapping) else node:
            yield from _texts(child)
    else:
        yield str(node)
