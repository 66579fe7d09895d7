"""Directories as files, and the options for limits."""

import pytest
import typer

from zerostate.cli.task import options
from zerostate.cli.task.files import parse_file_options
from zerostate.errors import ConfigError, InputFileError
from zerostate.jobs.options import TaskOptions, build_manifest_fields


@pytest.fixture
def package(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("a.py", "sub/b.py", "__pycache__/a.pyc", ".git/HEAD"):
        (tmp_path / "pkg" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "pkg" / name).touch()
    return tmp_path / "pkg"


@pytest.mark.parametrize(
    ("value", "prefix"), [("~/pkg/", "pkg/"), ("lib=~/pkg", "lib/"), (".=~/pkg", "")]
)
def test_directory_stands_for_its_visible_files(package, value, prefix):
    assert parse_file_options([value]) == {
        f"{prefix}{name}": package / name for name in ("a.py", "sub/b.py")
    }


def test_empty_or_overlapping_directory_is_rejected(package):
    (package / "empty").mkdir()
    with pytest.raises(InputFileError, match="no files"):
        parse_file_options(["~/pkg/empty"])
    with pytest.raises(ConfigError, match=r"duplicate name pkg/a\.py"):
        parse_file_options(["~/pkg", "pkg/a.py=other"])


@pytest.mark.parametrize(
    ("parse", "texts", "value"),
    [
        (options._parse_fuel, ["50G", "5e10", "50,000,000,000"], 5 * 10**10),
        (options._parse_memory, ["512MiB", "512m", "512Mi", "0.5 GiB"], 512 << 20),
        (options._parse_max_output, ["16MiB", "16m"], 16 << 20),
        (options._parse_time, ["90", "90s", "1m30s", "1.5 minutes"], 90),
    ],
)
def test_limits_are_parsed_as_people_type_them(parse, texts, value):
    assert set(map(parse, texts)) == {value}
    with pytest.raises(typer.BadParameter):
        parse("plenty")


@pytest.mark.parametrize("text", ["512", "2GB"])
def test_memory_out_of_range_states_the_range(text):
    with pytest.raises(typer.BadParameter, match="bytes is not between 64KiB and 1GiB"):
        options._parse_memory(text)


def test_limit_options_override_the_manifest_and_the_defaults(tmp_path):
    manifest = tmp_path / "manifest.json"
    manifest.write_text('{"limits": {"fuel": 1, "wall_s": 2}}')
    task = TaskOptions(
        module=manifest,
        input=None,
        manifest=manifest,
        limits={"fuel": 9, "wall_s": None},
        defaults={"limits": {"fuel": 3, "memory_bytes": 4}},
    )

    limits = build_manifest_fields(task)["limits"]

    assert limits == {"fuel": 9, "wall_s": 2, "memory_bytes": 4}
