"""The Git revision of a program, read from ``.git`` because starting Git is slower.

The repository is that of the script; for ``-m`` and installed commands, it is that of
the working directory. Each process reads it when it starts, and a forked worker keeps
its parent's revision.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from zerostate._base.repositories import is_hash, web_url

MAX_FILE_CHARS: Final = 16 << 20
"""The part of a file that is read; enough for about 200,000 packed references."""

_PACKAGE_DIRECTORIES: Final = frozenset({"site-packages", "dist-packages"})
_REMOTE: Final = re.compile(
    r'^\s*\[remote "([^"\n]*)"\][^[]*?^\s*url\s*=\s*"?([^\s"]+)"?(?:\s+[#;].*)?\s*$',
    re.MULTILINE,
)


def revision_attributes(script: str) -> dict[str, str]:
    """Return the ``vcs.*`` attributes of a program, or none if its revision is unknown.

    Args:
        script: The value of ``sys.argv[0]``.
    """
    with suppress(OSError, ValueError, RuntimeError):  # the last is a loop of links
        start = _program_path(script)
        for directory in (start, *start.parents):
            if (git := directory / ".git").exists():
                return _attributes(git)
    return {}


def _program_path(script: str) -> Path:
    path = Path(script).resolve()
    # An installed command is not inside the project, but is started from there. It may
    # be inside another repository, such as that of pyenv or Homebrew.
    is_command = path.parent.name == "Scripts" or (
        path.parent.name == "bin" and path.suffix != ".py"
    )
    is_installed = is_command or not _PACKAGE_DIRECTORIES.isdisjoint(path.parts)
    return Path.cwd() if is_installed else path


def _attributes(git: Path) -> dict[str, str]:
    if git.is_file():  # a worktree or a submodule
        git = git.parent / _read(git).removeprefix("gitdir: ")
    common = git / _read(git / "commondir")
    revision, reference = _read(git / "HEAD"), ""
    if revision.startswith("ref: refs/"):
        reference = revision.removeprefix("ref: ")
        revision = _read(common / reference)
        if not revision:
            packed = _read(common / "packed-refs") + "\n"
            preceding, found, _ = packed.partition(f" {reference}\n")
            revision = preceding.rpartition("\n")[2] if found else ""
    if not is_hash(revision):
        return {}
    remotes = _REMOTE.findall(_read(common / "config"))
    urls = [url for name, url in remotes if name == "origin" or len(remotes) == 1]
    attributes = {
        "vcs.ref.head.revision": revision,
        "vcs.ref.head.name": reference.removeprefix("refs/heads/"),
        "vcs.repository.url.full": web_url(urls[0]) if urls else "",
    }
    return {key: value for key, value in attributes.items() if value}


def _read(path: Path) -> str:
    """Return the stripped text of a regular file, or nothing if there is none."""
    if not path.is_file():
        return ""
    with path.open(encoding="utf-8", errors="replace") as file:
        return file.read(MAX_FILE_CHARS).strip()
