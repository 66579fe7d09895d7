"""Passphrase sources, validation and redaction."""

import pytest

from zerostate.errors import ConfigError
from zerostate.payment.keys.keystore import PASSPHRASE_VARIABLE, Passphrase

SECRET = "correct horse"


def passphrase_file(folder, content=SECRET + "\n", mode=0o600):
    path = folder / "passphrase"
    path.touch(mode=mode)
    path.write_text(content, newline="")
    path.chmod(mode)
    return path


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_trailing_newline_is_stripped(tmp_path, end):
    passphrase = Passphrase.find(passphrase_file(tmp_path, f" {SECRET} {end}"), {})
    assert passphrase.secret == f" {SECRET} ".encode()


def test_file_takes_precedence_over_environment(tmp_path):
    environ = {PASSPHRASE_VARIABLE: "another one"}
    assert Passphrase.find(passphrase_file(tmp_path), environ).secret == SECRET.encode()
    assert Passphrase.find(None, environ).secret == b"another one"


@pytest.mark.parametrize("environ", [{}, {PASSPHRASE_VARIABLE: ""}])
def test_find_returns_none_without_source(environ):
    assert Passphrase.find(None, environ) is None


def test_repr_and_str_hide_secret(tmp_path):
    passphrase = Passphrase.find(passphrase_file(tmp_path), {})
    assert SECRET not in repr(passphrase) + str(passphrase) + f"{passphrase}"


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620])
def test_file_accessible_to_others_is_rejected(tmp_path, mode):
    path = passphrase_file(tmp_path, mode=mode)
    with pytest.raises(ConfigError, match=f"mode {mode:04o}.*chmod 600"):
        Passphrase.find(path, {})


def test_symlink_to_private_file_is_followed(tmp_path):
    link = tmp_path / "link"
    link.symlink_to(passphrase_file(tmp_path))
    assert Passphrase.find(link, {}).secret == SECRET.encode()


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "contains no passphrase"),
        ("\n", "contains no passphrase"),
        ("two\nlines\n", "single line"),
        ("a\0b", "single line"),
        ("x" * 1025, "longer than 1024"),
        ("x" * 100_000, "longer than 1024"),
    ],
)
def test_invalid_passphrase_is_rejected_without_leaking_it(tmp_path, content, message):
    with pytest.raises(ConfigError, match=message) as caught:
        Passphrase.find(passphrase_file(tmp_path, content), {})
    assert content.strip() not in str(caught.value) or not content.strip()


def test_missing_file_is_reported(tmp_path):
    with pytest.raises(ConfigError, match="no such passphrase file"):
        Passphrase.find(tmp_path / "none", {})


def test_directory_is_rejected(tmp_path):
    with pytest.raises(ConfigError, match="cannot be read: Is a directory"):
        Passphrase.find(tmp_path, {})
