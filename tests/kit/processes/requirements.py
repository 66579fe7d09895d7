"""Programs of the operating system that some tests need."""

import os
import shutil
from typing import Final, Literal, NoReturn

import pytest

REQUIRED_VARIABLE: Final = "ZEROSTATE_REQUIRE"
"""Comma list of names that must be there: CI sets it, so that nothing skips unseen."""

_CANDIDATES: Final = {
    # The one without windows needs a third less of a core. Then Debian's own: elsewhere
    # "chromium" may be a wrapper that downloads one.
    "chromium": (
        "chromium-headless-shell",
        "/usr/bin/chromium",
        "chromium",
        "chromium-browser",
    ),
    "bwrap": ("bwrap",),
    "docker-compose": ("docker-compose",),
    "node": ("node", "nodejs"),
    "promtool": ("promtool",),
}


def require(
    name: Literal["bwrap", "chromium", "docker-compose", "node", "promtool"],
) -> str:
    """Return the path of program `name`, or end the test.

    Without it the test is skipped with a reason; where ``ZEROSTATE_REQUIRE`` names it,
    the test fails instead.
    """
    for candidate in _CANDIDATES[name]:
        path = shutil.which(candidate)
        if path is not None:
            return path
    return cannot_run(
        name, f"{name} is not installed (apt-get install {_package(name)})"
    )


def cannot_run(name: str, reason: str) -> NoReturn:
    """End a test for want of `name`: skipped, or failed where that is demanded."""
    demanded = os.environ.get(REQUIRED_VARIABLE, "").split(",")
    if name in {entry.strip() for entry in demanded}:
        pytest.fail(f"{reason}, but {REQUIRED_VARIABLE} demands it")
    pytest.skip(reason)


def _package(name: str) -> str:
    return {"bwrap": "bubblewrap", "node": "nodejs", "promtool": "prometheus"}.get(
        name, name
    )
