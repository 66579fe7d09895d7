"""External programs that some tests require."""

import os
import shutil
import subprocess
from functools import cache
from typing import Final, Literal, NoReturn

import pytest

REQUIRED_VARIABLE: Final = "ZEROSTATE_REQUIRE"
"""Comma-separated prerequisites whose absence fails a test instead of skipping it. CI sets it."""

MIN_NODE_VERSION: Final = 26

_CANDIDATES: Final = {
    # The headless shell uses a third less CPU. Debian's path comes next, because
    # elsewhere "chromium" may be a wrapper that downloads a browser.
    "chromium": (
        "chromium-headless-shell",
        "/usr/bin/chromium",
        "chromium",
        "chromium-browser",
    ),
    "alertmanager": ("prometheus-alertmanager", "alertmanager"),
    "bwrap": ("bwrap",),
    "docker-compose": ("docker-compose",),
    "exim": ("exim4", "/usr/sbin/exim4"),
    "nginx": ("nginx", "/usr/sbin/nginx"),
    "oauth2-proxy": ("oauth2-proxy",),
    "node": ("node", "nodejs"),
    "promtool": ("promtool",),
    # Debian's command on PATH is a wrapper that switches to the user of its service.
    "rabbitmq": ("/usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server"),
}


def require(
    name: Literal[
        "alertmanager",
        "bwrap",
        "chromium",
        "docker-compose",
        "exim",
        "nginx",
        "node",
        "oauth2-proxy",
        "promtool",
        "rabbitmq",
    ],
) -> str:
    """Return the path of program `name`, or call `cannot_run` if it is not installed."""
    for candidate in _CANDIDATES[name]:
        path = shutil.which(candidate)
        if path is not None:
            if name == "node" and _node_version(path) < MIN_NODE_VERSION:
                cannot_run(name, f"{path} is older than Node {MIN_NODE_VERSION}")
            return path
    installer = "micromamba" if name in {"node", "oauth2-proxy"} else "apt-get"
    return cannot_run(
        name, f"{name} is not installed ({installer} install {_package(name)})"
    )


def cannot_run(name: str, reason: str) -> NoReturn:
    """Skip the test for lack of `name`, or fail it if ``ZEROSTATE_REQUIRE`` lists `name`."""
    required = os.environ.get(REQUIRED_VARIABLE, "").split(",")
    if name in {entry.strip() for entry in required}:
        pytest.fail(f"{reason}, but {REQUIRED_VARIABLE} demands it")
    pytest.skip(reason)


@cache
def _node_version(path: str) -> int:
    text = subprocess.check_output([path, "--version"], text=True)
    return int(text.removeprefix("v").partition(".")[0])


def _package(name: str) -> str:
    return {
        "alertmanager": "prometheus-alertmanager",
        "bwrap": "bubblewrap",
        "node": "nodejs",
        "promtool": "prometheus",
        "rabbitmq": "rabbitmq-server",
    }.get(name, name)
