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
