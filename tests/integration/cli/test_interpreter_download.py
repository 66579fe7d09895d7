"""Download of the Python interpreter from a loopback HTTP server."""

import hashlib
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest

from zerostate.cli.task import python_script
from zerostate.cli.task.python_script import install_interpreter
from zerostate.errors import InputFileError

MODULE = b"\0asm\x01\0\0\0"
SHA256 = hashlib.sha256(MODULE).hexdigest()


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setenv("no_proxy", "*")
    # The server redirects a directory to its index, as release hosts redirect to a CDN.
    (tmp_path / "latest").mkdir()
    (tmp_path / "latest/index.html").write_bytes(MODULE)
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with HTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_download_follows_redirects_and_verifies_hash(url):
    with pytest.raises(InputFileError, match=f"SHA-256 is {SHA256}"):
        install_interpreter(f"{url}/latest", "0" * 64)
    with pytest.raises(InputFileError, match="HTTP status 404"):
        install_interpreter(f"{url}/gone", SHA256)

    assert install_interpreter(f"{url}/latest", SHA256).read_bytes() == MODULE


def test_download_option_verifies_the_pinned_hash(url, monkeypatch, capsys):
    monkeypatch.setattr(python_script, "INTERPRETER_URL", f"{url}/latest")
    with pytest.raises(InputFileError, match="expected e5dc5a39"):
        python_script.configure_python(download=True)

    monkeypatch.setattr(python_script, "INTERPRETER_SHA256", SHA256)
    python_script.configure_python(download=True)

    assert SHA256 in capsys.readouterr().out
