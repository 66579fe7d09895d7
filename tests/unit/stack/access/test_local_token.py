"""The token file from which a stack's own user deletes."""

import os
import tempfile

import pytest

from zerostate._base.platform.files import is_private
from zerostate.stack.access.local_token import find_local_token, publish_local_token

URL = "http://127.0.0.1:7000"


@pytest.fixture(autouse=True)
def directories(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))


def test_local_token_is_private_and_ends_with_its_stack(tmp_path):
    with publish_local_token("secret", ["127.0.0.1"], 7000):
        [path] = (tmp_path / "home").rglob("*.json")
        assert is_private(path)
        assert find_local_token(URL) == ("secret", URL)

    assert find_local_token(URL) is None


@pytest.mark.parametrize(
    "url",
    [
        "http://127.0.0.1:7001",
        "http://127.0.0.2:7000",
        "http://[::1]:7000",
        "http://192.0.2.1:7000",
        "http://traces.example:7000",
    ],
)
@pytest.mark.threat("local-token")
def test_local_token_is_not_offered_to_another_listener(url):
    with publish_local_token("secret", ["127.0.0.1", "192.0.2.1"], 7000):
        assert find_local_token(url) is None


@pytest.mark.parametrize(
    ("host", "url"), [("127.0.0.1", URL), ("::1", "http://[::1]:7000")]
)
def test_localhost_is_replaced_with_the_address_of_the_stack(host, url):
    with publish_local_token("secret", [host], 7000):
        assert find_local_token("http://localhost:7000") == ("secret", url)


def test_temporary_directory_replaces_an_unwritable_home(tmp_path):
    (tmp_path / "home").touch()

    with publish_local_token("secret", ["127.0.0.1"], 7000):
        assert find_local_token(URL) == ("secret", URL)


def test_stack_starts_without_any_writable_directory(tmp_path, caplog):
    (tmp_path / "home").touch()
    (tmp_path / "temporary").rmdir()
    (tmp_path / "temporary").touch()

    with publish_local_token("secret", ["127.0.0.1"], 7000):
        assert "zerostate token add NAME --delete" in caplog.text


def test_stopping_stack_keeps_the_token_of_its_successor():
    successor = publish_local_token("new", ["127.0.0.1"], 7000)
    with publish_local_token("old", ["127.0.0.1"], 7000):
        successor.__enter__()

    assert find_local_token(URL) == ("new", URL)
    successor.__exit__(None, None, None)


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX modes and links")
@pytest.mark.threat("local-token")
def test_file_that_another_user_may_have_placed_is_not_read(tmp_path):
    with publish_local_token("secret", ["127.0.0.1"], 7000):
        [path] = (tmp_path / "home").rglob("*.json")
        path.parent.chmod(0o777)
        assert find_local_token(URL) is None

        path.parent.chmod(0o700)
        path.symlink_to(path.rename(tmp_path / "other"))
        assert find_local_token(URL) is None
