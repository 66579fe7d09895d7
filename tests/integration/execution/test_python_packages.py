"""Declared dependencies, and their installation from local wheels."""

import os

import pytest

from kit.processes.python_wasi import use_local_wheels, write_wheel
from zerostate.errors import InputFileError
from zerostate.execution.bundle import unpack
from zerostate.execution.python.packages import Requirements, inline_dependencies


@pytest.fixture(autouse=True)
def local_wheels(tmp_path, monkeypatch):
    use_local_wheels(monkeypatch, tmp_path)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (b"print(1)", None),
        (b"# /// script\nprint(1)\n# ///", None),
        (b"# /// script\n# ///", ()),
        (
            b'# /// script\r\n# dependencies = [\r\n#\r\n# "a<2"]\r\n# ///\r\n# b',
            ("a<2",),
        ),
    ],
)
def test_inline_dependencies_come_from_closed_block(source, expected):
    assert inline_dependencies("a.py", source) == expected


@pytest.mark.parametrize("value", [b"[", b'"a"', b"[1]"])
def test_invalid_inline_dependencies_are_rejected(value):
    with pytest.raises(InputFileError, match=r"script a\.py"):
        inline_dependencies("a.py", b"# /// script\n# dependencies = %b\n# ///" % value)


def test_fingerprint_covers_included_requirements(tmp_path):
    (tmp_path / "all.txt").write_text("-r base.txt")
    (tmp_path / "base.txt").touch()
    requirements = Requirements(file=tmp_path / "all.txt")
    before = requirements.fingerprint()

    os.utime(tmp_path / "base.txt", (1, 1))

    assert requirements.fingerprint() != before


def test_install_omits_files_that_tasks_do_not_need(tmp_path):
    write_wheel(tmp_path, "shop", {"__init__.py": "", "py.typed": ""})
    (tmp_path / "all.txt").write_text("shop")

    files = unpack(Requirements(file=tmp_path / "all.txt").install()).files

    assert set(files) == {
        ".packages/shop/__init__.py",
        ".packages/shop-1.dist-info/METADATA",
    }


@pytest.mark.parametrize("tag", ["cp312-abi3-manylinux2014_x86_64", "py3-none-any"])
def test_install_names_indirect_native_dependency(tmp_path, tag):
    write_wheel(tmp_path, "shop", {}, requires="speedups")
    write_wheel(tmp_path, "speedups", {"core.so": ""}, tag=tag)

    with pytest.raises(InputFileError, match="speedups") as raised:
        Requirements(("shop",)).install()

    assert "cannot load native code" in raised.value.hint
