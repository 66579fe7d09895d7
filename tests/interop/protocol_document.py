"""Parser for the test vectors and tables of docs/reference/protocol.md."""

import json
import re
from pathlib import Path
from typing import Any, Final

DOCUMENT: Final = Path(__file__).parents[2] / "docs" / "reference" / "protocol.md"


def machine_readable() -> dict[str, Any]:
    """Return the document's limits and test vectors."""
    return json.loads(DOCUMENT.with_name("protocol-vectors.json").read_text())


def section(heading: str) -> str:
    """Return the text under `heading`, up to the next heading."""
    text = DOCUMENT.read_text()
    rest = re.split(rf"^#+ {re.escape(heading)}$", text, flags=re.MULTILINE)[1]
    return re.split(r"^#", rest, flags=re.MULTILINE)[0]


def first_column(heading: str) -> set[str]:
    """Return the code spans in the first column of a section's tables."""
    return set(re.findall(r"^\| `([\w.<>]+)`", section(heading), flags=re.MULTILINE))


def undescribed_fields(heading: str, proto: str, message: str) -> list[str]:
    """Return the fields of `message` that neither have a comment nor occur in the section.

    The section must link to `proto`, which is a path in the package.
    """
    text, link = section(heading), f"../../src/zerostate/{proto}"
    assert f"({link})" in text
    schema = (DOCUMENT.parent / link).read_text()
    body = schema.partition(f"message {message} {{")[2].partition("\n}")[0]
    fields = re.findall(r"^  [\w<>, ]+ (\w+) = \d+;(.*)", body, flags=re.MULTILINE)
    assert fields
    return [name for name, comment in fields if not comment and f"`{name}`" not in text]
