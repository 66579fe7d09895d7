"""Build the manual's searchable site, llms.txt and llms-full.txt in build/site.

Run it with `make docs-site`. Zensical renders a copy of docs/ and fails on a broken link or
anchor. The navigation is that of docs/README.md. Files of the repository that the manual
links to become pages under repository/, so the site is complete without a Git host.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections import deque
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
DOCS: Final = ROOT / "docs"
BUILD: Final = ROOT / "build"
SOURCE: Final = BUILD / "site-source"
SITE: Final = BUILD / "site"

SUMMARY: Final = (
    "Distributed tracing for Python: an OpenTelemetry-compatible library, a tracing"
    " backend in one process, and a peer-to-peer task network that is traced end to end."
)
ASSETS: Final = {".png", ".svg", ".json"}
"""Files that are served as they are."""

WORKER_SHIM: Final = "assets/iframe-worker.js"
"""Under this name, it replaces the shim that the offline mode would load from a CDN."""

# Code blocks and spans are matched first, so that text in them is not taken for a link.
CODE_OR_LINK: Final = re.compile(
    r"(?ms)^ *(```+).*?^ *\1|`[^`\n]*`|\]\((?![a-z]+:|#)(?P<path>[^)#\s]+)(?P<anchor>#[^)]*)?\)"
)
LIST_MARKER: Final = re.compile(r" *(?:[-*]|\d+\.) ")
FENCE: Final = re.compile(r" *(```+)")
TABLE: Final = re.compile(r"(?s)<table>.*?</table>")

Navigation = dict[str, list[tuple[str, str]]]
"""The title and the path of each page, by section."""


def main() -> None:
    shutil.rmtree(SOURCE, ignore_errors=True)
    _copy_pages()
    navigation = _navigation()
    configuration = BUILD / "site.yml"
    # JSON is valid YAML.
    configuration.write_text(json.dumps(_configuration(navigation)))
    options = ("--clean", "--strict", "--config-file", configuration)
    subprocess.run([sys.executable, "-m", "zensical", "build", *options], check=True)
    for page in SITE.rglob("*.html"):
        page.write_text(_with_plain_pipes(page.read_text()))
    _write_worker_shim()
    _write_for_language_models(navigation)
    print(f"To read it, open {(SITE / 'index.html').as_uri()}")


def _place(path: Path) -> Path:
    """Return the location in `SOURCE` of a file or directory of the repository."""
    if path == DOCS or DOCS in path.parents:
        place = SOURCE / path.relative_to(DOCS)
    else:
        # The generator skips hidden files.
        parts = (part.lstrip(".") for part in path.relative_to(ROOT).parts)
        place = SOURCE.joinpath("repository", *parts)
    if path.is_dir() or path.name == "README.md":
        return (place if path.is_dir() else place.parent) / "index.md"
    return place if path.suffix in {".md", *ASSETS} else Path(f"{place}.md")


def _copy_pages() -> None:
    """Copy the manual and everything that it links to, and adjust the links."""
    queue = deque(path for path in DOCS.rglob("*") if path.is_file())
    while queue:
        path = queue.popleft()
        if (path / "README.md").exists():
            path /= "README.md"
        place = _place(path)
        if place.exists():
            continue
        place.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix in ASSETS:
            shutil.copy(path, place)
        elif path.suffix == ".md":
            place.write_text(_with_indented_lists(_relinked(path, queue)))
        else:
            place.write_text(_listing(path))


def _relinked(page: Path, queue: deque[Path]) -> str:
    """Return the text of `page` for its new location, and queue its targets."""

    def relink(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = (page.parent / match["path"]).resolve(strict=True)
        queue.append(target)
        relative = os.path.relpath(_place(target), _place(page).parent)
        return f"]({relative}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(relink, page.read_text())


def _with_indented_lists(text: str) -> str:
    """Indent the contents of list items by four spaces for each level.

    GitHub aligns them with the text of the item. The generator would end the list there,
    and number the next step 1 again.
    """
    lines: list[str] = []
    columns = [0]  # Where the text of each open item starts.
    fence = ""
    for line in text.split("\n"):
        while not fence and line[: columns[-1]].strip():
            columns.pop()
        lines.append(line and "    " * (len(columns) - 1) + line[columns[-1] :])
        if fence:
            fence = "" if line.strip() == fence else fence
        elif opening := FENCE.match(line):
            fence = opening[1]
        elif marker := LIST_MARKER.match(line):
            columns.append(marker.end())
    return "\n".join(lines)


def _with_plain_pipes(html: str) -> str:
    """Remove the backslash that escapes a pipe in a table.

    The generator keeps it in code spans, so a copied query would be invalid. The Markdown
    needs the backslash, because it is published too.
    """
    return TABLE.sub(lambda table: table[0].replace("\\|", "|"), html)


def _listing(path: Path) -> str:
    """Return a page that shows a source file, or the names in a directory."""
    if path.is_dir():
        names = (entry.name for entry in path.iterdir() if entry.name != "__pycache__")
        text = "\n".join(sorted(names))
    else:
        text = "(a binary file)" if b"\0" in path.read_bytes() else path.read_text()
    header = "---\nsearch:\n  exclude: true\n---\n"
    return f"{header}# `{path.relative_to(ROOT)}`\n\n``````{path.suffix[1:]}\n{text}\n``````\n"


def _navigation() -> Navigation:
    sections = re.split(r"(?m)^## (.*)$", (SOURCE / "index.md").read_text())[1:]
    return {
        title: re.findall(r"(?m)^- \[(.*?)\]\((\S+\.md)\)", text)
        for title, text in zip(sections[::2], sections[1::2], strict=True)
    }


def _configuration(navigation: Navigation) -> dict[str, object]:
    sections = [
        {section: [{title.replace("`", ""): path} for title, path in pages]}
        for section, pages in navigation.items()
    ]
    schemes = (("light", "default"), ("dark", "slate"))
    return {
        "site_name": "ZeroState",
        "site_description": SUMMARY,
        "docs_dir": SOURCE.name,
        "site_dir": SITE.name,
        "use_directory_urls": False,
        "plugins": ["search", "offline"],
        "extra": {"polyfills": [WORKER_SHIM]},
        "nav": [{"Home": "index.md"}, *sections],
        "theme": {
            # The site must not load anything from other hosts.
            "font": False,
            "features": ["navigation.tabs", "navigation.footer", "content.code.copy"],
            "palette": [
                {"media": f"(prefers-color-scheme: {name})", "scheme": scheme}
                for name, scheme in schemes
            ],
        },
        # These render Markdown as GitHub does, including the names of anchors.
        "markdown_extensions": [
            *("tables", "pymdownx.highlight", "pymdownx.superfences"),
            {
                "toc": {
                    "permalink": True,
                    "slugify": {
                        "object": "pymdownx.slugs.slugify",
                        "kwds": {"case": "lower"},
                    },
                }
            },
        ],
    }


def _write_worker_shim() -> None:
    """Make the search work from ``file://``, where a page may not load a worker's file."""
    (worker,) = SITE.glob("assets/javascripts/workers/search.*.js")
    (SITE / WORKER_SHIM).write_text(
        f"""if (location.protocol === "file:") {{
  const source = new Blob([{json.dumps(worker.read_text())}]);
  window.Worker = class extends Worker {{
    constructor() {{ super(URL.createObjectURL(source)); }}
  }};
}}
"""
    )


def _write_for_language_models(navigation: Navigation) -> None:
    """Publish the Markdown of each page, with an index in the format of llmstxt.org."""
    shutil.copytree(SOURCE, SITE, dirs_exist_ok=True)
    index, texts = [f"# ZeroState\n\n> {SUMMARY}"], []
    for section, pages in navigation.items():
        links = "\n".join(f"- [{title}]({path})" for title, path in pages)
        index.append(f"## {section}\n\n{links}")
        texts += [f"<!-- {path} -->\n{_linked_from_root(path)}" for _, path in pages]
    (SITE / "llms.txt").write_text("\n\n".join(index) + "\n")
    (SITE / "llms-full.txt").write_text("\n\n".join([index[0], *texts]))


def _linked_from_root(path: str) -> str:
    """Return the text of a page, with its links relative to the root of the site."""

    def relink(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = os.path.normpath(Path(path).parent / match["path"])
        return f"]({target}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(relink, (SOURCE / path).read_text())


if __name__ == "__main__":
    main()
