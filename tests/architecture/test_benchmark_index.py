"""The layout of `benchmarks/` and its index."""

import re

from architecture.repository import ROOT

BENCHMARKS = ROOT / "benchmarks"


def test_index_links_to_every_module_and_package() -> None:
    modules = [*BENCHMARKS.glob("*.py"), *BENCHMARKS.glob("*/*.py")]
    packages = [path.parent for path in BENCHMARKS.glob("*/*/__init__.py")]
    expected = {
        path.relative_to(BENCHMARKS).as_posix()
        for path in modules + packages
        if path.name != "__init__.py"
    }

    links = re.findall(r"\]\((\w+/[\w.]+)\)", (BENCHMARKS / "README.md").read_text())

    assert set(links) == expected
