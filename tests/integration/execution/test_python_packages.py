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
        (b'# /// script \n#\t\n# dependencies = ["a"] \n# ///\t ', ("a",)),
        (b"\xef\xbb\xbf# /// script\n# ///", ()),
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


@pytest.mark.parametrize("rest", [b"", b"\n# ///", b"#dependencies = []\n# ///"])
def test_unclosed_block_is_ignored_with_warning(rest, caplog):
    assert inline_dependencies("a.py", b"# /// script\n" + rest) is None
    assert "inline metadata is ignored" in caplog.text


def test_second_block_is_rejected():
    with pytest.raises(InputFileError, match="more than one"):
        inline_dependencies("a.py", b"# /// script\n# ///\n\n" * 2)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "line",
    [
        "-r sub/base.txt  # the team's",
        "-rsub/base.txt",
        "--constraint=sub/base.txt",
        "-r \\\r\n  ${PINS}/base.txt",
    ],
)
def test_fingerprint_covers_included_requirements(
    tmp_path, monkeypatch, line, encoding
):
    monkeypatch.setenv("PINS", "sub")
    (tmp_path / "sub").mkdir()
    (tmp_path / "all.txt").write_text(line, encoding)
    (tmp_path / "sub/base.txt").write_text('-r ../all.txt\n-r gone\n-c "my pins.txt"')
    (tmp_path / "sub/my pins.txt").write_text("a==1")
    requirements = Requirements(file=tmp_path / "all.txt")
    before = requirements.fingerprint()

    (tmp_path / "sub/my pins.txt").write_text("a==2")

    assert requirements.fingerprint() != before


@pytest.mark.parametrize(
    "line", ["./a b.whl[fast]", "a@file://{}/a%20b.whl ; os_name != 'nt'", "-f ."]
)
def test_fingerprint_covers_local_wheels(tmp_path, monkeypatch, line):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "all.txt").write_text(line.format(tmp_path))
    (tmp_path / "a b.whl").touch()
    requirements = Requirements(file=tmp_path / "all.txt")
    before = requirements.fingerprint()

    os.utime(tmp_path / "a b.whl", (1, 1))

    assert requirements.fingerprint() != before


def test_install_evaluates_markers_for_sandbox(tmp_path, monkeypatch):
    monkeypatch.setenv("PIP_USER", "1")  # this setting conflicts with --target
    write_wheel(tmp_path, "shop", {}, requires='tax; sys_platform == "wasi"')
    write_wheel(tmp_path, "tax", {}, requires='gone; platform_system == "Linux"')
    specifiers = ('shop; python_version == "3.12"', 'gone; python_version < "3.12"')

    files = unpack(Requirements(specifiers).install()).files

    assert ".packages/tax-1.dist-info/METADATA" in files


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


NATIVE_TAG = "cp312-cp312-manylinux_2_28_x86_64"
ACCELERATED = {
    "__init__.py": "try: from . import core\nexcept ImportError: pass",
    "core.so": "",
}


def test_install_omits_optional_native_code_of_current_release(tmp_path):
    write_wheel(tmp_path, "tax", {})
    write_wheel(tmp_path, "tax", ACCELERATED, tag=NATIVE_TAG, version=2)

    bundle = unpack(Requirements(("tax",)).install())

    assert not bundle.stream
    assert set(bundle.files) == {
        ".packages/tax/__init__.py",
        ".packages/tax-2.dist-info/METADATA",
    }


def test_install_reports_fallback_from_release_with_native_dependency(tmp_path):
    write_wheel(tmp_path, "shop", {}, requires="tax")
    write_wheel(tmp_path, "shop", {}, requires="engine", version="1.1")
    write_wheel(tmp_path, "engine", {"core.so": ""}, tag=NATIVE_TAG)
    write_wheel(tmp_path, "tax", ACCELERATED, tag=NATIVE_TAG)

    bundle = unpack(Requirements(("shop", "tax")).install())

    assert b"shop 1 instead of 1.1" in bytes(bundle.stream)
    assert ".packages/tax/__init__.py" in bundle.files


def test_install_rejects_another_major_version_of_a_direct_requirement(tmp_path):
    write_wheel(tmp_path, "shop", {}, requires="models")
    write_wheel(tmp_path, "models", {})
    write_wheel(tmp_path, "models", {"core.so": ""}, tag=NATIVE_TAG, version=2)
    (tmp_path / "all.txt").write_text("shop\nModels\n")

    for requirements in (
        Requirements(("models",)),
        Requirements(file=tmp_path / "all.txt"),
    ):
        with pytest.raises(InputFileError, match="models 1 instead of 2") as raised:
            requirements.install()
        assert "require models==1" in raised.value.hint
    assert not unpack(Requirements(("models==1",)).install()).stream
    assert b"models 1 instead" in bytes(
        unpack(Requirements(("shop",)).install()).stream
    )


def test_install_reports_fallback_from_source_release_unless_pinned(tmp_path):
    for name in ("shop", "tax"):
        write_wheel(tmp_path, name, {})
        (tmp_path / f"{name}-1.1.tar.gz").touch()

    bundle = unpack(Requirements(("shop", "tax==1")).install())

    [notice] = bytes(bundle.stream).splitlines()
    assert b"shop 1 instead of 1.1" in notice
