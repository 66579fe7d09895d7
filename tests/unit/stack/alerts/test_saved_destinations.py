"""Saved destinations through their API, with a fake receiver and a fake clock."""

import asyncio
import json
import logging
import stat
from contextlib import asynccontextmanager
from functools import wraps

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.alerts import RULES, FakeSeriesReader
from kit.stack.exposition import exposed_lines
from kit.stack.notifier import notifier
from kit.stack.response_schemas import checked_client
from kit.stack.traffic import during, traffic
from zerostate.stack.access.audit import AuditLog
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import Tokens, full_access_token
from zerostate.stack.alerts import Alerting, WatchedRules
from zerostate.stack.alerts import service as service_module
from zerostate.stack.alerts.addresses import pasted_destination
from zerostate.stack.alerts.destinations import recipients
from zerostate.stack.alerts.saved_destinations import SavedDestinations
from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.alerts.transports.failures import UnreachableError
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.native.destinations import DestinationsApi
from zerostate.stack.app.background_health import (
    background_families,
    background_warnings,
)
from zerostate.stack.server.reverse_proxy import BehindProxy
from zerostate.stack.ui import AccessGuard
from zerostate.testing import FakeClock

PATH = "/api/zs/destinations"
FIRST, SECOND = (f"http://127.0.0.1:1/hooks/s3cr3t-{n}" for n in (1, 2))
BODY = {"address": FIRST, "kind": "slack"}
CHANGES = ("test", "add", "saved-slack-1/test", "saved-slack-1/remove")
INSTANT_RULES = RULES.replace("for: 3m", "for: 0s")
GROUPS = INSTANT_RULES.partition("hook\n")[2]


def in_event_loop(test):
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))


class Stack:
    def __init__(self, directory, rules=None, *, is_read_only=False):
        self.directory, self.file = directory, directory / "destinations.json"
        self.rules = directory / "alerts.yaml"
        if rules:
            self.rules.write_text(rules)
        self.clock, self.reader = FakeClock(), FakeSeriesReader()
        self.received, self.is_up = [], True
        self.service = AlertingService(
            WatchedRules(self.rules if rules else None),
            SavedDestinations(directory, is_read_only=is_read_only),
            lambda watched: Alerting(
                watched,
                reader=self.reader,
                directory=directory,
                page_url="",
                clock=self.clock,
                post=self._post,
            ),
            "",
        )
        alerts = AlertsApi(self.service, self.reader, lambda: 0)
        self.app = Starlette(
            routes=[*DestinationsApi(self.service).routes(), *alerts.routes()]
        )
        self.http = checked_client(self.guard())

    def guard(self, **settings):
        audit = AuditLog(self.directory / "audit")
        return AccessGuard(self.app, host="127.0.0.1", audit=audit, **settings)

    async def _post(self, url, _content):
        if not self.is_up:
            raise UnreachableError("is down")
        self.received.append(url)

    async def add(self, url, kind="slack"):
        return await self.http.post(f"{PATH}/add", json={"address": url, "kind": kind})

    async def rewrite(self, path, text):
        """Change the rules or a secret, and wait for the reload."""
        path.write_text(text)
        for _ in range(2):
            await self.service.alerting.reload(self.service.watched.look)

    async def remove(self, name):
        return await self.http.post(f"{PATH}/{name}/remove", json={})

    async def names(self):
        return [e["name"] for e in (await self.http.get(PATH)).json()["destinations"]]

    async def tick(self, **values):
        self.reader.values = {part: float(value) for part, value in values.items()}
        self.clock.advance(60)
        await self.service.alerting.evaluate_due()
        await self.service.alerting.sender.send_all()


@asynccontextmanager
async def started(*arguments, **settings):
    stack = Stack(*arguments, **settings)
    try:
        yield stack
    finally:
        stack.service.close()


@in_event_loop
async def test_first_destination_starts_alerting_and_survives_a_restart(tmp_path):
    async with started(tmp_path) as stack:
        assert stack.service.alerting is None
        assert not (tmp_path / "alerts.db").exists()
        assert (await stack.add(FIRST)).json()["added"]
        assert stat.S_IMODE(stack.file.stat().st_mode) == 0o600
    stack.file.chmod(0o644)
    async with started(tmp_path) as stack:
        status = (await stack.http.get("/api/zs/alerts")).json()
        assert await stack.names() == ["saved-slack-1"]

    assert status["file"] is None
    assert status["notifications"]["topics"] == ["incidents", "errors"]
    assert stat.S_IMODE(stack.file.stat().st_mode) == 0o600


@pytest.mark.parametrize(("saved_s", "count"), [(0, 2), (1200, 0)])
@in_event_loop
async def test_first_destination_gets_new_incidents_but_no_history(
    tmp_path, saved_s, count
):
    async with notifier(tmp_path, "groups: []") as stack:
        await stack.play(during(60, 100, query=400), 400 if saved_s else 0)
        stack.clock.now_s += saved_s
        stack.alerting.close()
        service = AlertingService(
            WatchedRules(None), SavedDestinations(tmp_path), stack.create_alerting, ""
        )
        await service.add(pasted_destination(FIRST, "slack"), lambda _: None)
        stack.alerting = service.alerting

        await stack.play(during(60, 100, query=400), stack.clock.now_s + 400)

        assert len(stack.messages) == count
        assert all("/incidents/" in str(each) for each in stack.messages)


@pytest.mark.parametrize("had_file", [False, True])
@in_event_loop
async def test_time_without_destinations_is_not_made_up_for(tmp_path, had_file):
    fault = during(60, 100, query=400)
    async with notifier(tmp_path, f"slack: {FIRST}") as stack:

        def restart():
            stack.alerting.close()
            saved = SavedDestinations(tmp_path)
            return AlertingService(WatchedRules(None), saved, stack.create_alerting, "")

        async def add(service, url):
            await service.add(pasted_destination(url, "slack"), lambda _: None)
            stack.alerting = service.alerting

        if not had_file:
            await add(service := restart(), FIRST)
        await stack.play(fault, 40)
        if had_file:
            await stack.store.write(traffic(fault, first_s=40, length_s=400, rate=1))
            stack.clock.now_s = 400
            await stack.listing.incidents((0, 2**63))
        else:
            await service.remove("saved-slack-1", lambda _: None)
            await stack.play(fault, 400)
        stack.clock.now_s += 1800

        await add(restart(), SECOND)
        await stack.play(fault, stack.clock.now_s + 60)

        assert stack.messages == []


@in_event_loop
async def test_saved_destination_leaves_the_fallback_of_the_file_intact(tmp_path):
    rules = f"webhook: {{url: '{SECOND}', environment: prod}}\n{GROUPS}"
    async with started(tmp_path, rules) as stack:
        await stack.add(FIRST)
        await stack.tick(a=1)

        assert sorted(stack.received) == [FIRST, SECOND]


@pytest.mark.parametrize("saved", [FIRST, f"{SECOND}/"])
@in_event_loop
async def test_destination_whose_secret_was_empty_gets_its_backlog_once(
    tmp_path, saved
):
    secret = tmp_path / "secret"
    secret.write_text(SECOND)
    async with started(tmp_path, f"slack: ${{file:{secret}}}\n{GROUPS}") as stack:
        await stack.tick()
        await stack.rewrite(secret, "")
        await stack.add(saved)
        await stack.tick(a=1)
        await stack.rewrite(secret, SECOND)
        await stack.tick(a=1)

        assert stack.received == ([FIRST, SECOND] if saved == FIRST else [saved])
        assert not stack.service.alerting.state_store.notifications


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (("u:old@127.0.0.1:1/t", "ntfy"), ("u:new@127.0.0.1:1/t", "ntfy"), "ntfy-1"),
        (("127.0.0.1:1/t?auth=old", "ntfy"), (":new@127.0.0.1:1/t", "ntfy"), "ntfy-1"),
        (
            ("127.0.0.1:1/t?auth=a", "ntfy"),
            ("127.0.0.1:1/t?auth=b", "ntfy"),
            "ntfy-1",
        ),
        (("127.0.0.1:1/t", "slack"), ("127.0.0.1:1/t", "teams"), "teams-2"),
        (("127.0.0.1:1/t", "slack"), ("127.0.0.1:1/t", "discord"), "discord-2"),
    ],
)
@in_event_loop
async def test_new_credentials_or_kind_replace_the_saved_entry(
    tmp_path, old, new, name
):
    url = f"http://{new[0]}"
    async with started(tmp_path, GROUPS) as stack:
        await stack.add(f"http://{old[0]}", old[1])
        stack.is_up = False
        await stack.tick(a=1)

        assert (await stack.add(url, new[1])).json()["added"]
        assert not (await stack.add(url, new[1])).json()["added"]
        stack.is_up = True
        await stack.tick(a=1)

        assert stack.received == [url]
        assert not stack.service.alerting.sender.absences()
        assert json.loads(stack.file.read_text())["destinations"] == [
            {"name": f"saved-{name}", "kind": new[1], "url": url}
        ]


@pytest.mark.parametrize("kind", ["slack", "discord", "teams", "ntfy", "webhook"])
@in_event_loop
async def test_addresses_that_differ_in_their_query_are_both_saved(tmp_path, kind):
    async with started(tmp_path) as stack:
        for signature in "ab":
            await stack.add(f"http://127.0.0.1:1/h?sig={signature}", kind)

        assert await stack.names() == [f"saved-{kind}-1", f"saved-{kind}-2"]


@in_event_loop
async def test_other_settings_for_an_address_of_the_file_are_refused(tmp_path):
    async with started(tmp_path, f"slack: {FIRST}") as stack:
        assert "change it there" in (await stack.add(FIRST, "teams")).text
        assert not stack.file.exists()


@in_event_loop
async def test_twin_for_one_environment_leaves_the_others_to_the_saved(
    tmp_path, caplog
):
    rules = f"slack: {{url: '{FIRST}', environment: prod}}\n{GROUPS}"
    async with started(tmp_path, rules) as stack:
        assert (await stack.add(FIRST)).json()["added"]
        await stack.tick(a=1)
        destinations = stack.service.watched.rules.destinations

    assert stack.received == [FIRST]
    assert "same address (slack for prod)" in caplog.text
    assert [e.name for e in recipients(destinations, "prod")] == ["slack"]
    assert [e.name for e in recipients(destinations, "test")] == ["saved-slack-1"]


@pytest.mark.parametrize("action", ["add", "remove"])
@in_event_loop
async def test_change_after_a_restore_starts_alerting(tmp_path, action):
    async with started(tmp_path / "old") as old, started(tmp_path / "new") as stack:
        await old.add(FIRST)
        await old.add(SECOND)
        stack.file.write_bytes(old.file.read_bytes())

        await (stack.add(FIRST) if action == "add" else stack.remove("saved-slack-2"))

        channels = stack.service.alerting.sender.channels
        assert [each.destination.name for each in channels] == await stack.names()


@in_event_loop
async def test_names_are_stable_and_never_reused(tmp_path):
    async with started(tmp_path) as stack:
        await stack.add(FIRST)
        await stack.add(SECOND)
        await stack.remove("saved-slack-1")
        assert await stack.names() == ["saved-slack-2"]
        assert "s3cr3t-1" not in stack.file.read_text()
        await stack.remove("saved-slack-2")
    async with started(tmp_path) as stack:
        await stack.add(FIRST)
        assert await stack.names() == ["saved-slack-3"]
        assert (await stack.remove("saved-slack-1")).status_code == 404


@in_event_loop
async def test_configured_address_is_not_added_twice(tmp_path):
    async with started(tmp_path, "slack: http://chat.test/a\n") as stack:
        await stack.add(FIRST)
        twins = [await stack.add(e) for e in ("http://CHAT.test:80/a/", f"<{FIRST}>")]

        assert [e.json()["added"] for e in twins] == [False, False]
        assert [e.json()["destination"]["name"] for e in twins] == await stack.names()


@in_event_loop
async def test_saved_destination_works_beside_a_reloaded_file(tmp_path):
    async with started(tmp_path, INSTANT_RULES + "notify: [errors]\n") as stack:
        await stack.add(FIRST)
        await stack.tick(a=1)
        assert sorted(stack.received) == ["http://127.0.0.1:1/hook", FIRST]
        assert stack.service.watched.rules.notify == ("errors",)

        stack.rules.write_text(INSTANT_RULES.replace("/hook", "/other"))
        await stack.tick(a=1)
        await stack.tick(a=1)
        stack.received.clear()
        await stack.tick(a=1, b=1)
        assert sorted(stack.received) == [FIRST, "http://127.0.0.1:1/other"]

        stack.rules.write_text(INSTANT_RULES.replace("http://127.0.0.1:1/hook", FIRST))
        await stack.tick(a=1, b=1)
        await stack.tick(a=1, b=1)
        stack.received.clear()
        await stack.tick(a=1, b=1, c=1)
        assert stack.received == [FIRST]


@pytest.mark.parametrize("others", ["", "webhook: http://127.0.0.1:1/hook\n"])
@in_event_loop
async def test_removal_drops_and_counts_queued_notifications(tmp_path, others):
    rules = others + GROUPS
    async with started(tmp_path, rules) as stack:
        await stack.add(FIRST)
        stack.is_up = False
        await stack.tick(a=1, b=1)

        assert (await stack.remove("saved-slack-1")).json()["dropped"] == 2
        stack.is_up = True
        await stack.tick(a=1, b=1)
        alerting = stack.service.alerting
        assert stack.received == ["http://127.0.0.1:1/hook"] * (2 if others else 0)
        assert not alerting.state_store.notifications
        assert not alerting.sender.absences()
        lines = exposed_lines(background_families(alerting))
        assert "zerostate_notifications_discarded_total 2.0" in lines


@pytest.mark.parametrize(
    "content",
    [
        f'{{"version": 1, "destinations": [{{"url": "{FIRST}"',
        '{"version": 2}',
        "",
        json.dumps(
            {"version": 1, "last_number": 1}
            | {"destinations": [{"name": FIRST, "kind": "slack", "url": FIRST}]}
        ),
    ],
)
@in_event_loop
async def test_damaged_file_is_reported_and_not_overwritten(tmp_path, content, caplog):
    (tmp_path / "destinations.json").write_text(content)
    async with started(tmp_path) as stack:
        response = await stack.add(SECOND)
        [warning] = (await stack.http.get("/api/zs/alerts")).json()["warnings"]

        assert response.status_code == 503
        assert all(
            "destinations.json" in e for e in (response.text, warning, caplog.text)
        )
        assert "s3cr3t" not in response.text + warning + caplog.text
        assert "saved_destinations" in background_warnings(stack.service.alerting)
        assert stack.file.read_text() == content
        stack.file.unlink()
        assert (await stack.add(SECOND)).json()["added"]
        assert "warnings" not in (await stack.http.get("/api/zs/alerts")).json()


@in_event_loop
async def test_file_that_is_damaged_later_keeps_its_destinations_active(tmp_path):
    async with started(tmp_path) as stack:
        await stack.add(FIRST)
        stack.file.write_text("{")

        assert (await stack.remove("saved-slack-1")).status_code == 503
        await stack.tick()
        assert len(stack.service.alerting.sender.channels) == 1
        assert stack.file.read_text() == "{"


@in_event_loop
async def test_second_stack_in_a_directory_starts_but_does_not_notify(tmp_path):
    async with started(tmp_path) as first:
        await first.add(FIRST)
        async with started(tmp_path) as second:
            [listed] = (await second.http.get(PATH)).json()["destinations"]

            assert "sends no notifications" in listed["problem"]
            assert (await second.add(SECOND)).status_code == 503


@in_event_loop
async def test_number_of_destinations_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(service_module, "MAX_DESTINATIONS", 1)
    async with started(tmp_path) as stack:
        await stack.add(FIRST)
        assert "limit of 1" in (await stack.add(SECOND)).text
        assert (await stack.add(FIRST, "teams")).json()["added"]


@in_event_loop
async def test_read_only_stack_lists_but_changes_and_sends_nothing(tmp_path):
    async with started(tmp_path) as stack:
        await stack.add(FIRST)
    async with started(tmp_path, is_read_only=True) as stack:
        assert stack.service.alerting is None
        assert await stack.names() == ["saved-slack-1"]
        assert "--read-only" in (await stack.http.get(PATH)).json()["denial"]
        for action in CHANGES:
            response = await stack.http.post(f"{PATH}/{action}", json=BODY)
            assert "--read-only" in response.json()["error"]["message"]


@in_event_loop
async def test_changes_are_audited_without_the_address(tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "zerostate")
    async with started(tmp_path) as stack:
        responses = [
            await stack.add(FIRST),
            await stack.http.get(PATH),
            await stack.http.get("/api/zs/alerts"),
            await stack.http.post(f"{PATH}/add", params=BODY, json=[FIRST]),
            await stack.remove("s3cr3t"),
            await stack.remove("saved-slack-1"),
        ]
    audit = tmp_path / "audit"
    lines = (audit / "destinations.jsonl").read_text().splitlines()

    assert [(e["action"], e["kind"], e["host"]) for e in map(json.loads, lines)] == [
        (action, "slack", "127.0.0.1:1") for action in ("add", "remove")
    ]
    texts = [caplog.text, *(e.text for e in responses)]
    assert "s3cr3t" not in "".join([*texts, *(e.read_text() for e in audit.iterdir())])
    assert b"s3cr3t" not in (tmp_path / "alerts.db").read_bytes()


@in_event_loop
async def test_destination_is_not_saved_unless_it_is_audited(tmp_path):
    async with started(tmp_path) as stack:
        (tmp_path / "audit/destinations.jsonl").unlink()
        (tmp_path / "audit/destinations.jsonl").mkdir()

        assert (await stack.add(FIRST)).status_code == 503
        assert not stack.file.exists()
        (tmp_path / "audit/destinations.jsonl").rmdir()
        assert (await stack.add(FIRST)).json()["added"]


def client(app, headers, peer="127.0.0.1"):
    transport = httpx.ASGITransport(app, client=(peer, 1))
    return httpx.AsyncClient(
        transport=transport, base_url="http://127.0.0.1", headers=headers
    )


async def statuses(http):
    return {(await http.post(f"{PATH}/{e}", json=BODY)).status_code for e in CHANGES}


@in_event_loop
async def test_changes_of_destinations_need_the_notify_permission(tmp_path):
    secrets = (
        add_token(tmp_path, "old", ["read", "write", "delete", "triage"]),
        "temporary",
        add_token(tmp_path, "new", ["read", "notify"]),
    )
    tokens = Tokens(tmp_path / "tokens.json", [full_access_token("temporary")])
    async with started(tmp_path) as stack:
        app = stack.guard(tokens=tokens)
        *others, allowed = (
            client(app, {"Authorization": f"Bearer {e}"}) for e in secrets
        )

        assert (await allowed.get(PATH)).json()["denial"] is None
        assert (await allowed.post(f"{PATH}/add", json=BODY)).json()["added"]
        assert await statuses(client(app, {})) == {401}
        for http in others:
            assert await statuses(http) == {403}
            assert "--notify" in (await http.get(PATH)).json()["denial"]
            trial = (await http.post("/api/zs/triage/alerts/test")).json()
            assert trial["deliveries"] == []
            assert "lacks the notify permission" in trial["warnings"][0]


@in_event_loop
async def test_signed_in_user_changes_destinations_only_as_notify_user(tmp_path):
    async with started(tmp_path) as stack:
        guard = stack.guard(tokens=Tokens(None), triage_users=["*"], notify_users=["a"])
        app = BehindProxy(guard, "https://traces.test", ["127.0.0.1"], "X-User")
        allowed, other = (client(app, {"X-User": name}) for name in "ab")

        assert await statuses(other) == {403}
        assert "--notify-user" in (await other.get(PATH)).json()["denial"]
        assert (await allowed.post(f"{PATH}/add", json=BODY)).json()["added"]


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize(
    ("peer", "headers"),
    [
        ("192.0.2.1", {}),
        ("127.0.0.1", {"Host": "stack"}),
        ("127.0.0.1", {"Forwarded": "for=192.0.2.1"}),
        ("127.0.0.1", {"X-Forwarded-Proto": "https"}),
    ],
)
@in_event_loop
async def test_without_tokens_only_direct_loopback_clients_change_destinations(
    tmp_path, is_open, peer, headers
):
    async with started(tmp_path) as stack:
        assert await statuses(client(stack.guard(is_open=is_open), headers, peer)) == {
            403
        }


@pytest.mark.parametrize("has_tokens", [False, True])
@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://127.0.0.1:8000"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
        {"Content-Type": "text/plain; application/json"},
    ],
)
@in_event_loop
async def test_other_origins_cannot_change_destinations(tmp_path, has_tokens, headers):
    secret = add_token(tmp_path, "new", ["read", "notify"])
    tokens = Tokens(tmp_path / "tokens.json") if has_tokens else None
    async with started(tmp_path) as stack:
        headers = headers | {"Authorization": f"Bearer {secret}"}
        assert await statuses(client(stack.guard(tokens=tokens), headers)) == {403}
