import pytest

from zerostate.errors import BundleError, OutputError
from zerostate.execution.bundle import pack
from zerostate.node.outputs import save_output


def test_save_output_writes_stdout_and_files(tmp_path):
    bundle = pack(b"printed", {"größe.txt": b"5", "a b/c/d": b""})
    path, directory = tmp_path / "out.txt", tmp_path / "new" / "dir"
    save_output(bundle, has_files=True, path=path, directory=directory)

    assert path.read_bytes() == b"printed"
    written = {
        str(file.relative_to(directory)): file.read_bytes()
        for file in directory.rglob("*")
        if file.is_file()
    }
    assert written == {"größe.txt": b"5", "a b/c/d": b""}


def test_plain_output_is_written_verbatim(tmp_path):
    path = tmp_path / "out"
    save_output(b"ZSFILES1", has_files=False, path=path, directory=None)
    assert path.read_bytes() == b"ZSFILES1"


def test_save_output_does_not_overwrite_files(tmp_path):
    (tmp_path / "mine").write_bytes(b"1")
    bundle = pack(b"", {"mine": b"2"})
    with pytest.raises(OutputError, match="not empty"):
        save_output(bundle, has_files=True, path=None, directory=tmp_path)
    assert (tmp_path / "mine").read_bytes() == b"1"


@pytest.mark.parametrize(
    ("output", "has_files", "error"),
    [(b"text", True, BundleError), (b"text", False, OutputError)],
)
def test_output_without_bundle_creates_no_directory(tmp_path, output, has_files, error):
    directory = tmp_path / "new"
    with pytest.raises(error):
        save_output(output, has_files=has_files, path=None, directory=directory)
    assert not directory.exists()
