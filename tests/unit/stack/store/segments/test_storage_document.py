"""docs/storage.md: what it says of the files is so."""

import asyncio

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.stack.spans import batch, of_service, span
from zerostate.stack.store import DurableStore, StoreBounds
from zerostate.stack.store.segments.format.columns import FIXED, FIXED_OF_LOGS

DOCUMENT = ROOT / "docs" / "storage.md"


def test_the_example_reads_the_segments(tmp_path, monkeypatch, capsys):
    async def write():
        store = DurableStore.open(tmp_path / "traces", StoreBounds(generation_spans=2))
        for number in range(1, 5):
            attributes = (("http.route", "/"), ("User.Id", number))
            one = span(1, number, "GET /", attributes=attributes)
            await store.write(batch(of_service("shop", one)))
        await store.aclose()

    asyncio.run(write())
    monkeypatch.chdir(tmp_path)
    (example,) = [one for one in blocks(DOCUMENT) if one.language == "python"]

    exec(compile(example.text, str(DOCUMENT), "exec"), {})

    shown = capsys.readouterr().out
    assert "shop" in shown
    assert "GET /" in shown


def test_every_column_is_described():
    described = DOCUMENT.read_text()

    names = (*FIXED.names, *FIXED_OF_LOGS.names)
    assert [name for name in names if f"`{name}`" not in described] == []
