"""Queues and spools preserve a disk reserve and recover from a full disk."""

from pathlib import Path

import pytest

from kit.stack.stores import file_size_limit
from zerostate.errors import StoreUnavailableError
from zerostate.stack.pipelines.disk_space import RESERVE_BYTES
from zerostate.stack.pipelines.exporters.queue_file import QueueFile
from zerostate.stack.pipelines.processors.tail_sampling.spool import Spool, SpoolEntry

MIB = 1 << 20


def test_writes_fail_when_only_reserve_is_free(tmp_path: Path) -> None:
    free_bytes = RESERVE_BYTES + MIB
    spool = Spool(tmp_path / "spool.db", lambda _directory: free_bytes)
    queue = QueueFile(tmp_path / "queue.db", lambda _directory: free_bytes)
    spool.append([SpoolEntry(bytes(MIB))])
    queue.add([(1, bytes(MIB))])
    free_bytes = RESERVE_BYTES
    for add in (
        lambda: spool.append([SpoolEntry(b"a")]),
        lambda: queue.add([(1, b"a")]),
    ):
        with pytest.raises(StoreUnavailableError, match="less than 64 MiB free"):
            add()
    # Free database pages count as available space.
    spool.finish(first_request=2, first_decision=1)
    spool.append([SpoolEntry(b"a")])
    spool.close()
    queue.close()


@pytest.mark.parametrize("comes_another", [True, False])
def test_removal_that_failed_on_full_disk_is_retried(
    tmp_path: Path, *, comes_another: bool
) -> None:
    queue = QueueFile(tmp_path / "queue.db")
    [sent, next_] = queue.add([(1, b"a"), (1, b"b")])
    with file_size_limit(0), pytest.raises(StoreUnavailableError):
        queue.remove([sent])
    if comes_another:
        queue.remove([next_])
    else:
        queue.close()
        queue = QueueFile(tmp_path / "queue.db")
    assert queue.waiting(0, 9) == ([] if comes_another else [next_])
    queue.close()
