"""Delivery to a real Alertmanager."""

import asyncio
import socket
import subprocess
import time
from contextlib import aclosing

import httpx
import pytest

from kit.processes.requirements import require
from kit.stack.alerts import rules
from kit.stack.notifier import PAGE, notifier
from kit.stack.spans import batch, of_service, span
from kit.stack.traffic import DATABASE, during
from zerostate.stack.alerts.transports.webhook import Webhook

_RULES = """
notify: [incidents]
groups:
  - name: tests
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time() by (resource.service.name)) > 0
        range: 1h
        annotations: {runbook-url: none}
"""


@pytest.fixture
def alertmanager(tmp_path):
    config = tmp_path / "alertmanager.yml"
    config.write_text("route: {receiver: none}\nreceivers: [{name: none}]\n")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    command = [
        require("alertmanager"),
        f"--config.file={config}",
        f"--storage.path={tmp_path / 'alertmanager'}",
        f"--web.listen-address={address}",
        "--cluster.listen-address=",
    ]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("Listening on" in line for line in process.stderr)
            yield f"http://{address}"
        finally:
            process.kill()


def test_alertmanager_shows_alerts_while_they_fire(tmp_path, alertmanager, monkeypatch):
    # Alertmanager uses the real time, so the simulation must end just before it.
    for module in ("spans", "incidents"):
        monkeypatch.setattr(
            f"kit.stack.{module}.T0_NS", (int(time.time()) - 360) * 10**9
        )
    fault = during(180, 220, query=400)

    async def run():
        text = f"alertmanager: {alertmanager}{_RULES}"
        async with (
            aclosing(Webhook(*rules(text).destinations)) as webhook,
            notifier(tmp_path, text, lambda _, body: webhook.post(body)) as stack,
            httpx.AsyncClient(base_url=alertmanager, trust_env=False) as client,
        ):

            async def active():
                assert stack.alerting.sender.problem == ""
                alerts = (await client.get("/api/v2/alerts", timeout=60)).json()
                return {each["labels"]["alertname"]: each for each in alerts}

            stack.clock.now_s = 120
            failed = span(1, 1, "buy", error=True)
            await stack.store.write(batch(of_service("shop", failed)))
            await stack.play(fault, 240)
            first = await active()
            await stack.play(fault, 320, restarts=True)
            return first, await active()

    first, second = asyncio.run(run())

    incident = first["ZeroStateIncident"]
    assert incident["labels"]["cause"] == DATABASE
    assert incident["generatorURL"] == f"{PAGE}/incidents/{incident['labels']['id']}"
    assert list(second) == ["Failures"]
    assert second["Failures"]["labels"]["resource_service_name"] == "shop"
    assert second["Failures"]["endsAt"] > first["Failures"]["endsAt"]
