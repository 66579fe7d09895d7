"""A window is counted again only if its telemetry has changed."""

import asyncio
from contextlib import aclosing
from unittest.mock import AsyncMock

from kit.stack.logs import log_request, text_record
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.spans import trace_id
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived.sources import Journals
from zerostate.stack.incidents.volumes import Volumes
from zerostate.stack.store import DurableStore
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.units import NS_PER_S

WINDOW_S = T0_S, T0_S + 120


def record_at(offset_s):
    time_ns = (T0_S + offset_s) * NS_PER_S
    return log_request(text_record("paid", time_ns, trace_id=trace_id(offset_s)))


def test_volume_is_recounted_only_after_changes_in_its_window(tmp_path):
    async def run():
        async with aclosing(DurableStore.open(tmp_path, StoreBounds())) as store:
            evidence = EvidenceReader(store.reader.analysis, store.logs, store.metrics)
            evidence.volume = AsyncMock(wraps=evidence.volume)
            volumes = Volumes(evidence, Journals.of(store))
            await store.logs.write_protobuf(record_at(1))
            assert await volumes.count(WINDOW_S) == (1, 0)

            await store.logs.write_protobuf(record_at(121))
            assert await volumes.count(WINDOW_S) == (1, 0)
            assert evidence.volume.call_count == 1

            await store.logs.write_protobuf(record_at(120))
            assert await volumes.count(WINDOW_S) == (2, 0)

            await store.metrics.write_protobuf(
                metric_request("gauge", [point(0, 1, 5)])
            )
            assert await volumes.count(WINDOW_S) == (2, 1)

            deletion = Deletion(KeySet([trace_id(1)]))
            await store.eraser.locate(deletion)
            await store.eraser.erase(deletion)
            assert await volumes.count(WINDOW_S) == (1, 1)

    asyncio.run(run())
