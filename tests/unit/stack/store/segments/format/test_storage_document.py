"""docs/reference/file-formats.md matches the segment file format."""

import asyncio

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.stack.spans import batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore
from zerostate.stack.store.segments.format.columns import LOG_COLUMNS, SPAN_SCHEMA

DOCUMENT = ROOT / "docs" / "reference" / "file-formats.md"


def test_documented_example_reads_segments(tmp_path, monkeypatch, capsys):
    async def write():
        store = DurableStore.open(tmp_path / "traces", StoreBounds(generation_spans=2))
        for number in range(1, 5):
            attributes = (("http.route", "/"), ("User.Id", number))
            new_span = span(1, number, "GET /", attributes=attributes)
            await store.write(batch(of_service("shop", new_span)))
        await store.aclose()

    asyncio.run(write())
    monkeypatch.chdir(tmp_path)
    (example,) = [block for block in blocks(DOCUMENT) if block.language == "python"]

    exec(compile(example.text, str(DOCUMENT), "exec"), {})

    output = capsys.readouterr().out
    assert "shop" in output
    assert "GET /" in output


def test_every_column_is_described():
    document = DOCUMENT.read_text()

    names = (*SPAN_SCHEMA.names, *LOG_COLUMNS)
    assert [name for name in names if f"`{name}`" not in document] == []
