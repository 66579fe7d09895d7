"""Stored submissions of pending tasks: persistence and cleanup."""

from dataclasses import replace
from pathlib import Path

import pytest

from kit.node.pending_tasks import PENDING, assigned
from zerostate.errors import StoreCorruptError
from zerostate.execution.bundle import pack
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.ids import new_task_id
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.storage.pending_tasks import SUBMISSIONS_NAME, PendingTaskStore
from zerostate.node.submission import JobPart, TaskFiles, TaskSubmission

FILES = TaskFiles(
    b"\x00asm",
    b"input",
    Manifest(
        name="task",
        version="1",
        module_sha256="0" * 64,
        args=("--year", "2024"),
        env={"LANG": "C"},
        price=PriceTerms(base=1, per_gigafuel=2, max_total=3),
    ),
)
SUBMISSION = TaskSubmission(
    module_path=Path("module"),
    input_path=None,
    manifest={},
    members=3,
    deadline_s=1.5,
    queue_s=7,
    output_path=Path("/output"),
    output_dir=Path("/directory"),
)


def files_in(directory):
    return [
        path for path in (directory / SUBMISSIONS_NAME).rglob("*") if path.is_file()
    ]


@pytest.mark.parametrize("spot_check_ratio", [None, 0.0, 0.5])
async def test_submission_survives_restart(tmp_path, spot_check_ratio):
    task_id = new_task_id()
    submitted = replace(SUBMISSION, spot_check_ratio=spot_check_ratio), FILES
    await PendingTaskStore(tmp_path).save(task_id, PENDING, submitted)
    assert await PendingTaskStore(tmp_path).submission(task_id) == submitted


@pytest.mark.parametrize("end", ["dropped", "ended", "unknown"])
async def test_submission_is_deleted_when_no_longer_needed(tmp_path, end):
    tasks, task_id, other = PendingTaskStore(tmp_path), new_task_id(), new_task_id()
    for pending_id in (task_id, other):
        await tasks.save(pending_id, PENDING, (SUBMISSION, FILES))
    # Two submission files, plus one shared module and one shared input.
    assert len({path.stat().st_ino for path in files_in(tmp_path)}) == 4
    await tasks.save(task_id, assigned(task_id))
    assert await tasks.submission(task_id) == (SUBMISSION, FILES)
    if end == "dropped":
        await tasks.drop_submission(task_id)
    elif end == "ended":
        await tasks.end(task_id)
    else:
        (tmp_path / task_id).unlink()
        tasks = PendingTaskStore(tmp_path)
    assert await tasks.submission(task_id) is None
    assert await tasks.submission(other) == (SUBMISSION, FILES)

    await tasks.end(other)
    assert files_in(tmp_path) == []


async def test_submission_is_not_stored_when_disk_space_is_low(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.storage.pending_tasks.MIN_FREE_BYTES", 1 << 62)
    tasks, task_id = PendingTaskStore(tmp_path), new_task_id()
    await tasks.save(task_id, PENDING, (SUBMISSION, FILES))
    assert tasks.get(task_id) == PENDING
    assert await tasks.submission(task_id) is None


@pytest.mark.parametrize("document", [b"{", b"{}", b'{"version": 2}'])
async def test_corrupt_submission_is_rejected(tmp_path, document):
    tasks, task_id = PendingTaskStore(tmp_path), new_task_id()
    await tasks.save(task_id, PENDING, (SUBMISSION, FILES))
    (tmp_path / SUBMISSIONS_NAME / task_id / "order").write_bytes(document)
    with pytest.raises(StoreCorruptError):
        await tasks.submission(task_id)


async def test_tasks_with_different_input_share_one_copy_of_their_files(tmp_path):
    tasks, shared = PendingTaskStore(tmp_path), {"table": bytes(100_000)}
    manifest = FILES.manifest.model_copy(update={"files": True})
    for number in range(3):
        task_id = new_task_id()
        submitted = (
            replace(SUBMISSION, job=JobPart("job", f"part-{number}", 2)),
            TaskFiles(FILES.module, pack(b"%d" % number, shared), manifest),
        )
        await tasks.save(task_id, PENDING, submitted)
        assert await PendingTaskStore(tmp_path).submission(task_id) == submitted
    sizes = {path.stat().st_ino: path.stat().st_size for path in files_in(tmp_path)}
    assert sum(sizes.values()) < 110_000


async def test_damaged_input_retains_the_digest_of_the_submitted_one(tmp_path):
    tasks, task_id = PendingTaskStore(tmp_path), new_task_id()
    await tasks.save(task_id, PENDING, (SUBMISSION, FILES))
    stored = tmp_path / SUBMISSIONS_NAME / task_id / "input"
    stored.chmod(0o600)
    stored.write_bytes(b"damaged")
    _, files = await tasks.submission(task_id)
    assert files.input_sha256 == FILES.input_sha256


async def test_archive_links_a_stored_input_and_outlives_it(tmp_path):
    tasks, task_id = PendingTaskStore(tmp_path), new_task_id()
    archive = TaskArchive(tmp_path / "archive")
    archive.link_from(tasks.shared_directory)
    await tasks.save(task_id, PENDING, (SUBMISSION, FILES))
    saved = await archive.save(task_id, {}, {"input": FILES.input, "module": b"other"})
    assert (saved / "input").samefile(tmp_path / SUBMISSIONS_NAME / task_id / "input")
    await tasks.end(task_id)
    assert (saved / "input").read_bytes() == FILES.input
    assert (saved / "module").read_bytes() == b"other"
