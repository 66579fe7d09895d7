"""The command that adds an extra, for each way of installing ZeroState."""

import json
import shlex
import sys

import pytest

from kit.systems import IS_WINDOWS
from zerostate._base.platform import installation
from zerostate._base.platform.installation import install_command

pytestmark = pytest.mark.skipif(IS_WINDOWS, reason="parses commands as a POSIX shell")

URL = "https://code.example/zerostate"


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that records an installation and returns the words of its command."""
    record = tmp_path / "zerostate-1.0.dist-info"
    record.mkdir()
    monkeypatch.setattr(installation, "__file__", str(tmp_path / "a/b/c/module.py"))
    monkeypatch.setattr(sys, "prefix", str(tmp_path))

    def command(origin, installer="pip"):
        (record / "INSTALLER").write_text(f"{installer}\n")
        if origin is not None:
            text = origin if isinstance(origin, str) else json.dumps(origin)
            (record / "direct_url.json").write_text(text)
        return shlex.split(install_command("cli,logs"))

    return command


@pytest.mark.parametrize(
    ("origin", "source"),
    [
        ({"url": f"{URL}.whl", "archive_info": {}}, f"{URL}.whl"),
        ({"url": URL, "vcs_info": {"vcs": "git", "commit_id": "ab"}}, f"git+{URL}@ab"),
        (
            {"url": "file:///zs", "vcs_info": {"vcs": "git", "commit_id": "ab"}},
            "git+file://localhost/zs@ab",
        ),
        ({"url": f"{URL}.zip", "subdirectory": "py"}, f"{URL}.zip#subdirectory=py"),
    ],
)
def test_install_command_repeats_the_url(install, origin, source):
    assert install(origin)[-2:] == ["install", f"zerostate[cli,logs] @ {source}"]


@pytest.mark.parametrize("options", [[], ["-e"]])
def test_install_command_repeats_the_directory(install, tmp_path, options):
    (checkout := tmp_path / "my checkout").mkdir()
    words = install({"url": checkout.as_uri(), "dir_info": {"editable": bool(options)}})

    assert words[words.index("install") + 1 :] == [*options, f"{checkout}[cli,logs]"]


@pytest.mark.parametrize("origin", [None, "{", "3", {"url": "file:///deleted.whl"}])
def test_install_command_asks_for_a_checkout_if_the_source_is_unknown(install, origin):
    words = " ".join(install(origin))

    assert words.endswith("install .[cli,logs] (in a checkout of ZeroState)")


def test_install_command_uses_the_installer_of_the_environment(
    install, tmp_path, monkeypatch
):
    origin = {"url": URL}
    assert install(origin, "uv")[:-1] == [
        "uv",
        "pip",
        "install",
        "--python",
        sys.executable,
    ]
    monkeypatch.setattr(sys, "path", [])  # an environment without pip
    assert install(origin)[:-1] == ["pip", "--python", sys.executable, "install"]
    (tmp_path / "pipx_metadata.json").touch()
    assert install(origin, "uv")[:-1] == ["pipx", "runpip", tmp_path.name, "install"]
