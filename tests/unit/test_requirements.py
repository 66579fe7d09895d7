from pathlib import Path

import pytest

from kit.processes.requirements import REQUIRED_VARIABLE, require


def test_missing_program_skips_with_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv(REQUIRED_VARIABLE, raising=False)
    with pytest.raises(pytest.skip.Exception, match="micromamba install nodejs"):
        require("node")


def test_missing_required_program_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv(REQUIRED_VARIABLE, "chromium, node")
    with pytest.raises(pytest.fail.Exception, match="demands it"):
        require("node")
    with pytest.raises(pytest.skip.Exception):
        require("promtool")


def test_installed_program_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "promtool"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert require("promtool") == str(program)
