"""The connections between the components of a stack."""

import asyncio
from contextlib import aclosing

import pytest

from zerostate.stack.app.components import Components
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.pipelines import DEFAULT
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import DurableStore


def _exceed_the_rate(write_path):
    assert write_path.ingest.admit(10**12)
    assert not write_path.ingest.admit(10**12)


def _stall(write_path):
    write_path.writer.on_stall()


@pytest.mark.parametrize("overload", [_exceed_the_rate, _stall])
def test_overload_of_the_write_path_reaches_the_analyses(
    tmp_path, monkeypatch, overload
):
    monkeypatch.setattr(MEMORY, "is_exhausted", True)
    config = StackConfig(data_dir=tmp_path)
    urls = StackUrls(otlp_http="", otlp_grpc="", ui="", token=None)

    async def run():
        async with (
            aclosing(DurableStore.open(tmp_path)) as store,
            aclosing(Components(config, store, None, DEFAULT, urls)) as components,
        ):
            overload(components.write_path)
            return components._analyses.data.sources.rejections_s

    assert len(asyncio.run(run())) == 1
