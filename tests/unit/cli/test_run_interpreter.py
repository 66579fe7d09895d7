"""The choice of the environment in which ``zerostate run`` starts a program."""

import sys

import pytest

from zerostate.cli.run.interpreter import choose_environment, has_other_zerostate


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python").touch(0o755)
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "CONDA_DEFAULT_ENV"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return tmp_path


@pytest.mark.parametrize(("name", "is_chosen"), [("base", False), ("shop", True)])
def test_conda_environment_is_chosen_unless_it_is_base(
    project, monkeypatch, name, is_chosen
):
    monkeypatch.setenv("CONDA_PREFIX", str(project))
    monkeypatch.setenv("CONDA_DEFAULT_ENV", name)

    expected = str(project / "bin" / "python") if is_chosen else sys.executable
    assert choose_environment().python == expected


@pytest.mark.parametrize("marker", ["pipx_metadata.json", "uv-receipt.toml"])
def test_tool_installation_uses_the_python_on_path(project, monkeypatch, marker):
    (project / "tool").mkdir()
    monkeypatch.setattr(sys, "prefix", str(project / "tool"))
    assert choose_environment().python == sys.executable
    (project / "tool" / marker).touch()
    assert choose_environment().python == str(project / "bin" / "python")


def test_active_environment_with_its_own_zerostate_is_detected(project, monkeypatch):
    monkeypatch.setenv("VIRTUAL_ENV", str(project))
    assert not has_other_zerostate(choose_environment())
    (project / "bin" / "zerostate").touch(0o755)
    assert has_other_zerostate(choose_environment())
