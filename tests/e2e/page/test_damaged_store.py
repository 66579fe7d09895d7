"""Reporting and repair of a damaged segment in a read-only stack."""

from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from playwright.sync_api import expect

from kit.processes.stack import StackProcess
from kit.stack.stores import FOUR_SPAN_SEGMENTS, one, with_store, write
from zerostate.cli.main import main

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def in_thread(function, *arguments):
    # Playwright runs an event loop on the main thread.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments).result()


def test_damage_is_reported_by_health_metrics_cli_and_ui(page, tmp_path, capsys):
    async def fill(store):
        await write(*range(1, 10))(store)
        await store.tidy()

    in_thread(with_store, tmp_path, fill, FOUR_SPAN_SEGMENTS)
    (tmp_path / "000000000001.parquet").unlink()

    with StackProcess(tmp_path, env={"ZEROSTATE_READ_ONLY": "1"}) as stack:
        ui = stack.ready["ui"]
        rejected = httpx.post(
            f"{stack.ready['otlp_http']}/v1/traces",
            content=one(20).payload,
            headers={"content-type": "application/x-protobuf"},
        )
        assert (rejected.status_code, b"--read-only" in rejected.content) == (503, True)
        assert stack.get("/healthz")["status"] == "degraded"
        metrics = httpx.get(f"{ui}/metrics").text
        assert 'zerostate_store_damaged_files{signal="traces"} 1' in metrics
        assert in_thread(main, ["services", "--url", ui]) == 0
        assert "warning: results are partial" in capsys.readouterr().err
        page.goto(f"{ui}/search")
        expect(page.locator("#damage")).to_contain_text("Results are partial: 1 ")
        page.goto("about:blank")

    assert main(["repair", "--data", str(tmp_path)]) == 0

    output = capsys.readouterr()
    assert "000000000001.parquet: missing; lost 4 spans" in output.err
    assert "5 spans can be queried" in output.out
