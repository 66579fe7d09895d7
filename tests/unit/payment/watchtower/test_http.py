"""The watchtower's HTTP server and its submission client."""

import http.client
import json
import socket
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import pytest
import trio

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.payment.memory_chain import CONTRACT
from kit.payment.tower_parties import SIGNERS, TowerWorld
from zerostate.ids import ChannelId
from zerostate.payment.config import tower_url_problem
from zerostate.payment.tracing import PaymentTracer
from zerostate.payment.watchtower.app import open_tower
from zerostate.payment.watchtower.client import (
    MAX_ATTEMPTS,
    MAX_WAITING,
    WatchtowerClient,
)
from zerostate.payment.watchtower.config import WatchtowerConfig

STATE = {"Content-Type": "application/octet-stream"}


@asynccontextmanager
async def tower(tower_world, folder, port=0):
    config = WatchtowerConfig(
        data_dir=folder,
        chain={"url": f"http://{UNREACHABLE_ADDRESS}", "contract": CONTRACT},
        listen=f"127.0.0.1:{port}",
        poll_s=0.01,
    )
    async with open_tower(config, tower_world.tower, PaymentTracer()) as ready:
        yield ready.url


@pytest.fixture
def tower_world():
    return TowerWorld()


def request_sync(url, method, path, body=None, headers=STATE):
    """Send one request; return status and decoded body."""
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=10)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        data = response.read()
        return response.status, json.loads(data) if data else None
    finally:
        connection.close()


async def send_request(url, method, path, body=None, headers=STATE):
    return await trio.to_thread.run_sync(request_sync, url, method, path, body, headers)


async def until(condition):
    with trio.fail_after(15):
        while not condition():  # noqa: ASYNC110  # no event to wait on
            await trio.sleep(0.01)


async def test_submitted_states_are_counted_in_status(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as url:
        accepted = await send_request(
            url, "POST", "/v1/states", SIGNERS.state(terms, 3)
        )
        rejected = await send_request(
            url, "POST", "/v1/states", SIGNERS.state(terms, 2)
        )
        status, counters = await send_request(url, "GET", "/v1/status")

    assert accepted == (200, {"channel_id": terms.channel_id, "nonce": 3})
    assert (rejected[0], rejected[1]["error"]["code"]) == (409, "stale")
    assert (status, counters["kept"], counters["refused"]) == (200, 1, {"stale": 1})


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (("/v1/states", b"x" * 4096, STATE), 422),
        (("/v1/states", b"x" * 4097, STATE), 413),
        (("/v1/states", b"x", {**STATE, "Content-Length": "9" * 30}), 413),
        (("/v1/states", b"x", {**STATE, "Content-Length": "-1"}), 411),
        (("/v1/states", b"x", {"Content-Type": "text/plain"}), 415),
        (("/v1/states", b"x", {**STATE, "Host": "tower.example:80"}), 403),
        (("/elsewhere", b"x", STATE), 404),
    ],
)
async def test_invalid_request_is_rejected(tmp_path, tower_world, request_, status):
    async with tower(tower_world, tmp_path) as url:
        actual, _ = await send_request(url, "POST", *request_)

    assert actual == status


async def test_idle_connections_do_not_block_other_clients(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as url:
        parts = urlsplit(url)
        idle = [
            socket.create_connection((parts.hostname, parts.port)) for _ in range(40)
        ]
        status, _ = await send_request(
            url, "POST", "/v1/states", SIGNERS.state(terms, 1)
        )
        for connection in idle:
            connection.close()

    assert status == 200


async def test_excess_connections_do_not_delay_shutdown(tmp_path, tower_world):
    async with tower(tower_world, tmp_path) as url:
        parts = urlsplit(url)
        idle = [
            socket.create_connection((parts.hostname, parts.port)) for _ in range(80)
        ]
        started_s = trio.current_time()
    ended_s = trio.current_time()
    for connection in idle:
        connection.close()

    assert ended_s - started_s < 2


async def test_client_submits_only_latest_state_per_channel(tmp_path, tower_world):
    first, second = await tower_world.open(), await tower_world.open()
    async with tower(tower_world, tmp_path) as url, trio.open_nursery() as nursery:
        client = WatchtowerClient([url])
        for nonce in range(1, 6):
            client.submit(first.channel_id, SIGNERS.state(first, nonce))
        client.submit(second.channel_id, SIGNERS.state(second, 1))
        nursery.start_soon(client.run)
        (counts,) = client.counts
        await until(lambda: counts.submitted == 2)
        _, counters = await send_request(url, "GET", "/v1/status")
        nursery.cancel_scope.cancel()

    assert (counters["kept"], counters["refused"], counts.failures) == (2, {}, 0)


async def test_client_submits_latest_state_when_watchtower_returns(
    tmp_path, tower_world
):
    terms = await tower_world.open()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    async with trio.open_nursery() as nursery:
        client = WatchtowerClient([f"http://127.0.0.1:{port}"])
        (counts,) = client.counts
        nursery.start_soon(client.run)
        client.submit(terms.channel_id, SIGNERS.state(terms, 1))
        await until(lambda: counts.failures)
        client.submit(terms.channel_id, SIGNERS.state(terms, 2))
        async with tower(tower_world, tmp_path, port) as url:
            await until(lambda: counts.submitted == 1)
            status, body = await send_request(
                url, "POST", "/v1/states", SIGNERS.state(terms, 1)
            )
        nursery.cancel_scope.cancel()

    assert (status, body["error"]["message"]) == (409, "state 2 is already known")


async def test_client_retries_unknown_channel(tmp_path, tower_world):
    terms, garbled = SIGNERS.terms(), await tower_world.open()
    async with tower(tower_world, tmp_path) as url, trio.open_nursery() as nursery:
        client = WatchtowerClient([url])
        (counts,) = client.counts
        nursery.start_soon(client.run)
        client.submit(terms.channel_id, SIGNERS.state(terms, 1))
        client.submit(garbled.channel_id, b"garbled")
        await until(lambda: counts.refused["unknown_channel"])
        await tower_world.open(terms=terms)
        await until(lambda: counts.submitted)
        nursery.cancel_scope.cancel()

    assert counts.refused["not_proven"] == 1
    assert (counts.submitted, counts.dropped) == (1, 0)
    assert counts.refused["unknown_channel"] < MAX_ATTEMPTS


async def test_client_queue_is_limited():
    client = WatchtowerClient([f"http://{UNREACHABLE_ADDRESS}"])
    for number in range(MAX_WAITING + 5):
        client.submit(ChannelId(f"0x{number:064x}"), b"state")
    client.submit(ChannelId(f"0x{0:064x}"), b"newer")

    assert client.counts[0].dropped == 5


@pytest.mark.parametrize(
    ("url", "problem"),
    [
        ("http://127.0.0.1:8480", None),
        ("http://localhost:8480/", None),
        ("https://tower.example", None),
        ("http://tower.example", "use https"),
        ("ftp://127.0.0.1", "not a valid watchtower URL"),
        ("127.0.0.1:8480", "not a valid watchtower URL"),
        ("http://127.0.0.1:8480/elsewhere", "not a valid watchtower URL"),
        ("http://127.0.0.1:port", "not a valid watchtower URL"),
        ("http://[::1", "not a valid watchtower URL"),
    ],
)
def test_plain_http_is_allowed_only_for_loopback(url, problem):
    error = tower_url_problem(url)

    assert (error is None) == (problem is None)
    assert problem is None or problem in error
