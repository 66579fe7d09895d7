"""node.submission: the manifest of a task, as far as its requester wrote one."""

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


async def test_blanks_around_a_capability_do_not_belong_to_it(tmp_path):
    found = await manifest(tmp_path, capabilities=[" wasm", "gpu\n"])

    assert found.capabilities == ("wasm", "gpu")


async def test_terms_that_are_left_out_of_the_price_have_their_defaults(tmp_path):
    found = await manifest(tmp_path, price={"max_total": 5000})

    assert found.price.model_dump(exclude={"on_failure"}) == {
        **DEFAULT_PRICE,
        "max_total": 5000,
    }


@pytest.mark.parametrize(
    "wanted", ["wasm", [1], [" "]], ids=["text", "number", "blank"]
)
async def test_what_is_no_list_of_capabilities_is_refused(tmp_path, wanted):
    with pytest.raises(ManifestError, match="capabilities"):
        await manifest(tmp_path, capabilities=wanted)


class Submitted:
    """Submits `module` with what a test names."""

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


async def test_a_task_without_input_gets_none(tmp_path):
    read = await Submitted(tmp_path).read()
    assert (read.input, read.manifest.files) == (b"", False)


async def test_files_come_in_a_bundle_with_the_input(tmp_path):
    submitted = Submitted(tmp_path)
    files = {
        "größe und.txt": submitted.file("größe und.txt", b"5"),
        "data/empty": submitted.file("empty", b""),
    }
    read = await submitted.read(submitted.file("input", b"stdin"), files=files)

    bundle = unpack(read.input)
    assert read.manifest.files
    assert bytes(bundle.stream) == b"stdin"
    assert {name: bytes(data) for name, data in bundle.files.items()} == {
        "data/empty": b"",
        "größe und.txt": b"5",
    }


async def test_a_directory_for_the_output_makes_files_of_it(tmp_path):
    submitted = Submitted(tmp_path)
    read = await submitted.read(output_dir=tmp_path / "new")
    assert read.manifest.files
    with pytest.raises(OutputError, match="not empty"):
        await submitted.read(output_dir=tmp_path)


async def test_what_cannot_be_a_file_of_a_task_is_refused(tmp_path):
    submitted = Submitted(tmp_path)
    with pytest.raises(BundleError, match="must be relative"):
        await submitted.read(files={"../up": submitted.module})
    with pytest.raises(InputFileError, match="Is a directory"):
        await submitted.read(files={"directory": tmp_path})


async def test_all_files_of_a_task_together_are_bounded(tmp_path):
    submitted = Submitted(tmp_path)
    half = submitted.file("half", b"")
    with half.open("r+b") as file:
        file.truncate(MAX_TASK_BYTES // 2)
    with pytest.raises(InputFileError, match="more than 64 MiB together"):
        await submitted.read(half, files={"half": half})


async def test_a_module_that_no_executor_takes_is_refused_at_once(tmp_path):
    submitted = Submitted(tmp_path)
    with submitted.module.open("r+b") as file:
        file.truncate(MAX_MODULE_BYTES + 1)
    with pytest.raises(InputFileError, match=f"larger than {MAX_MODULE_BYTES:,} bytes"):
        await submitted.read()
