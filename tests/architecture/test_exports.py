"""Every exported name is a promise, so a new one must be documented for users."""

import re

from architecture.repository import ROOT
from kit.public_surface import import_tool, name_of, read_surface


def undocumented(names, text):
    """Return the qualified names that `text` does not mention as code."""
    code = " ".join(re.findall(r"```.*?```|`[^`]+`", text, re.DOTALL))
    words = set(re.findall(r"\w+", code))
    return sorted(name for name in names if name.rpartition(".")[2] not in words)


def test_new_exports_are_documented():
    released = {
        name_of(line)
        for path in ROOT.glob("tests/data/released/*/public-surface.txt")
        for line in read_surface(path)["Python"]
    }
    pages = set(ROOT.glob("docs/**/*.md")) - set(ROOT.glob("docs/internals/**/*.md"))
    exported = set(import_tool("public_surface").public_names(ROOT))

    assert exported & released
    # Page by page: an unpaired backtick would swap code and prose in all later pages.
    missing = exported - released
    for page in pages:
        missing = undocumented(missing, page.read_text())
    assert not missing, (
        "Describe these names in the manual, or import them from their defining "
        "modules instead of exporting them."
    )


def test_name_that_occurs_only_in_prose_is_undocumented():
    names = ["zerostate.Span", "zerostate.Window", "zerostate.run"]
    text = "A Window has a `Span`.\n```python\nrun()\n```"

    assert undocumented(names, text) == ["zerostate.Window"]
