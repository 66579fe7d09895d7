"""The structure of the manual: its sections, its length and its index."""

import re
from pathlib import Path

from architecture.markdown import links
from architecture.repository import ROOT, documents

DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
GUIDE_SECTIONS = {"start", "instrument", "investigate", "operate", "network"}
OTHER_SECTIONS = {"reference", "internals", "benchmarks.md"}

MAX_README_WORDS = 900

OTHER_OPTIONS = {
    "--preload",  # gunicorn
    "--enable-feature",  # Prometheus
    "--web",  # Prometheus, whose options have dots
    "--no-shards",  # the module that prints the ClickHouse schema
    "--fund",  # the development chain
}
"""The options that guides mention, but that do not belong to `zerostate` or its plugin."""


def pages() -> list[Path]:
    return [path for path in documents() if DOCS in path.parents and path != INDEX]


def section(page: Path) -> str:
    return page.relative_to(DOCS).parts[0]


def test_every_page_belongs_to_a_section() -> None:
    assert set(map(section, pages())) == GUIDE_SECTIONS | OTHER_SECTIONS


def test_options_in_the_prose_of_guides_are_in_the_reference() -> None:
    option = re.compile(r"--[a-z][\w-]*")
    known = set(OTHER_OPTIONS)
    for name in (
        "reference/cli.md",
        "start/trace-your-program.md",
        "instrument/pytest.md",
    ):
        known.update(option.findall((DOCS / name).read_text()))

    unknown = [
        (page.name, code)
        for page in pages()
        if section(page) in GUIDE_SECTIONS
        for code in re.findall(r"`((?:--|zerostate )[^`\n]*)`", page.read_text())
        if not known.issuperset(option.findall(code))
    ]

    assert unknown == []


def test_readme_stays_within_its_word_limit() -> None:
    assert len((ROOT / "README.md").read_text().split()) <= MAX_README_WORDS


def test_index_lists_every_page() -> None:
    listed = {(DOCS / target.partition("#")[0]).resolve() for target in links(INDEX)}

    assert sorted(set(pages()) - listed) == []
