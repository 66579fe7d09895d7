"""Loading of submissions: manifest defaults, files and size limits."""

from pathlib import Path

import pytest

from zerostate.errors import BundleError, InputFileError, ManifestError, OutputError
from zerostate.execution.bundle import unpack
from zerostate.execution.frames import MAX_MODULE_BYTES
from zerostate.node.submission import (
    DEFAULT_PRICE,
    MAX_TASK_BYTES,
    TaskSubmission,
    read_files,
)


async def manifest(directory: Path, **fields: object):
    module, task_input = directory / "module.wasm", directory / "input"
    module.write_bytes(b"module")
    task_input.write_bytes(b"input")
    submission = TaskSubmission(module, task_input, fields, members=1, deadline_s=1)
    return (await read_files(submission)).manifest


async def test_whitespace_around_capabilities_is_stripped(tmp_path):
    loaded = await manifest(tmp_path, capabilities=[" wasm", "gpu\n"])

    assert loaded.capabilities == ("wasm", "gpu")


async def test_omitted_price_terms_use_defaults(tmp_path):
    loaded = await manifest(tmp_path, price={"max_total": 5000})

    assert loaded.price.model_dump(exclude={"on_failure"}) == {
        **DEFAULT_PRICE,
        "max_total": 5000,
    }


@pytest.mark.parametrize(
    "wanted", ["wasm", [1], [" "]], ids=["text", "number", "blank"]
)
async def test_invalid_capabilities_are_rejected(tmp_path, wanted):
    with pytest.raises(ManifestError, match="capabilities"):
        await manifest(tmp_path, capabilities=wanted)


class SubmissionBuilder:
    """Creates a module file, and loads submissions for it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.module = self.file("module.wasm", b"module")

    def file(self, name: str, data: bytes) -> Path:
        path = self.directory / name
        path.write_bytes(data)
        return path

    async def read(self, input_path=None, **fields):
        return await read_files(
            TaskSubmission(
                self.module, input_path, {}, members=1, deadline_s=1, **fields
            )
        )


async def test_input_defaults_to_empty(tmp_path):
    read = await SubmissionBuilder(tmp_path).read()
    assert (read.input, read.manifest.files) == (b"", False)


async def test_files_are_bundled_with_input(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    files = {
        "größe und.txt": builder.file("größe und.txt", b"5"),
        "data/empty": builder.file("empty", b""),
    }
    read = await builder.read(builder.file("input", b"stdin"), files=files)

    bundle = unpack(read.input)
    assert read.manifest.files
    assert bytes(bundle.stream) == b"stdin"
    assert {name: bytes(data) for name, data in bundle.files.items()} == {
        "data/empty": b"",
        "größe und.txt": b"5",
    }


async def test_output_dir_enables_files_and_must_be_empty(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    read = await builder.read(output_dir=tmp_path / "new")
    assert read.manifest.files
    with pytest.raises(OutputError, match="not empty"):
        await builder.read(output_dir=tmp_path)


async def test_invalid_file_name_or_path_is_rejected(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    with pytest.raises(BundleError, match="must be relative"):
        await builder.read(files={"../up": builder.module})
    with pytest.raises(InputFileError, match="Is a directory"):
        await builder.read(files={"directory": tmp_path})


async def test_total_size_is_limited(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    half = builder.file("half", b"")
    with half.open("r+b") as file:
        file.truncate(MAX_TASK_BYTES // 2)
    with pytest.raises(InputFileError, match="exceed 64 MiB in total"):
        await builder.read(half, files={"half": half})


async def test_size_error_names_the_largest_directory(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    part = builder.file("part", bytes(MAX_TASK_BYTES // 2))
    files = {"app/a.py": builder.module, "app/venv/a": part, "app/venv/lib/b": part}
    with pytest.raises(InputFileError, match="app/venv takes at least 64 MiB"):
        await builder.read(files=files)


async def test_oversized_module_is_rejected(tmp_path):
    builder = SubmissionBuilder(tmp_path)
    with builder.module.open("r+b") as file:
        file.truncate(MAX_MODULE_BYTES + 1)
    with pytest.raises(
        InputFileError, match=f"the limit of {MAX_MODULE_BYTES:,} bytes"
    ):
        await builder.read()
