"""Commands that add an extra to this installation of ZeroState.

They name the source from which it was installed, because no package index has it.
"""

# ruff: noqa: PLC0415  # slow imports, needed only for an error message

import sys
from pathlib import Path
from typing import Any

from zerostate._base.platform.terminal import quote, user_shell


def install_command(extras: str) -> str:
    """Return the command for the user's shell that installs the comma-separated `extras`."""
    installer, origin = _record()
    source = _source(origin, extras)
    words = [*_installer(installer), *(source or [f".[{extras}]"])]
    command = " ".join(map(quote, words))
    if command.startswith("'") and user_shell() == "powershell":
        command = f"& {command}"
    return command if source else f"{command} (in a checkout of ZeroState)"


def _record() -> tuple[str, dict[str, Any]]:
    """Return the name of the installer, and the contents of ``direct_url.json``."""
    import json
    from importlib import metadata

    # Under `zerostate run`, the package may be in another environment than the program.
    path = [str(Path(__file__).parents[3]), *sys.path]
    for found in metadata.distributions(name="zerostate", path=path):
        if installer := found.read_text("INSTALLER"):
            try:
                origin = dict(json.loads(found.read_text("direct_url.json") or "{}"))
            except (TypeError, ValueError):
                origin = {}
            return installer.strip(), origin
    return "", {}


def _installer(name: str) -> list[str]:
    """Return a command that, unlike a new installation, keeps the other packages."""
    from importlib.machinery import PathFinder

    if Path(sys.prefix, "pipx_metadata.json").exists():
        return ["pipx", "runpip", Path(sys.prefix).name, "install"]
    if name == "uv":
        return ["uv", "pip", "install", "--python", sys.executable]
    # Not `find_spec`: setuptools has a finder that acts on a search for pip.
    if PathFinder.find_spec("pip") is None:
        return ["pip", "--python", sys.executable, "install"]
    return [sys.executable, "-m", "pip", "install"]


def _source(origin: dict[str, Any], extras: str) -> list[str]:
    """Return the arguments that select the source; none if it is unknown or deleted."""
    from urllib.parse import urlsplit
    from urllib.request import url2pathname

    url, subdirectory = origin.get("url", ""), origin.get("subdirectory", "")
    if vcs := origin.get("vcs_info"):
        # pip 23 rejects a VCS URL without a host.
        url = url.replace("file:///", "file://localhost/", 1)
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    elif url.startswith("file:"):
        path = Path(url2pathname(urlsplit(url).path))
        if not path.exists():
            return []
        if path.is_dir():
            options = ["-e"] if origin.get("dir_info", {}).get("editable") else []
            return [*options, f"{path / subdirectory}[{extras}]"]
    fragment = f"#subdirectory={subdirectory}" if subdirectory else ""
    return [f"zerostate[{extras}] @ {url}{fragment}"] if url else []
