"""The exit status of `.ci/run`, whose checks continue after a failure."""

import os
import subprocess

import pytest

from architecture.repository import ROOT

_TARGETS = [
    "lint",
    "lint-platforms",
    "test",
    "test-expensive",
    "test-versions",
    "test-windows",
]


@pytest.mark.parametrize("failing", ["", *_TARGETS])
def test_run_fails_if_any_check_fails(tmp_path, failing):
    script = (ROOT / ".ci/run").read_text()
    # The earlier part installs packages.
    checks = script[script.index('step "make test,') :]
    (tmp_path / ".ci").mkdir()
    for name in ("make", ".ci/if-changed"):
        (tmp_path / name).write_text(f'#!/bin/sh\n[ "$1" != "{failing}" ]\n')
        (tmp_path / name).chmod(0o755)

    result = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", f"step() {{ :; }}\n{checks}"],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "excluded": "slow"},
        check=False,
    )

    assert result.returncode == (1 if failing else 0)
