"""The health and metrics server, and its status snapshots."""

import socket
import subprocess
from contextlib import ExitStack, contextmanager

import httpx
import pytest
import trio

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.requirements import require
from zerostate.errors import ConfigError, PortInUseError
from zerostate.evidence.identity import Identity
from zerostate.node.account import AccountStatus
from zerostate.node.ops.address import ListenAddress
from zerostate.node.ops.server import MAX_CONNECTIONS, MAX_HEAD_BYTES, serve_ops
from zerostate.node.ops.status_snapshot import (
    TICK_S,
    LoopMonitor,
    NodeStatus,
    StatusSnapshot,
)
from zerostate.node.storage.earnings import UnpaidSummary
from zerostate.p2p import HealthReport
from zerostate.p2p.health import ROUND_TRIP_BOUNDS_S, RoundTrips
from zerostate.payment.channel.funds import Funds
from zerostate.payment.channel.totals import Amounts
from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.export.snapshot import Histogram

ME, BOB, CAROL = (Identity(bytes([n]) * 32).peer_id for n in (1, 2, 3))
ANY_PORT = ListenAddress("127.0.0.1", 0)


def snapshot(**fields):
    return StatusSnapshot(
        **{
            "at_unix_ns": 1_800_000_000_000_000_000,
            "peer_id": ME,
            "addresses": (f"/ip4/127.0.0.1/tcp/4001/p2p/{ME}",),
            "connected": frozenset({BOB}),
            "bootstrap": frozenset(),
            "health": {
                BOB: HealthReport(
                    peer_id=BOB,
                    at_unix_ns=1_799_999_999_000_000_000,
                    round_trip_s=0.0004,
                    clock_offset_ns=-1_500_000,
                    clock_error_ns=250_000,
                )
            },
            "round_trips": RoundTrips(
                (0, 0, 1, *[0] * (len(ROUND_TRIP_BOUNDS_S) - 2)), 0.0004
            ),
            "p2p_counts": {"peers.lost": 2, "gossip.lost": 7, 'odd"name\\': 1},
            "guild_counts": {"guild.refused.guild_full": 3},
            "guilds": 1,
            "payment_counts": {"channels.failed.chain_unreachable": 4},
            "debts": 2,
            "account": AccountStatus(
                address="0x" + "ab" * 20,
                has_chain=True,
                funds=Funds(balance=5000, claimable=7, gas_price_wei=1, reserve_gas=0),
                peers={BOB: Amounts(300, 0, 1000, 700), CAROL: Amounts(0, 40, 0, 40)},
                warnings=("low balance",),
            ),
            "unpaid": UnpaidSummary(5, 3, ((BOB, 3), (CAROL, 1)), unwanted=4),
            **fields,
        }
    )


@pytest.fixture
def telemetry():
    config = TelemetryConfig(service_name="peer-1", otlp_endpoint=UNREACHABLE_ADDRESS)
    handle = init_tracer(config)
    handle.get_tracer("test").start_span("one").end()
    yield handle
    handle.shutdown(0.0)


@contextmanager
def client(ops, address=ANY_PORT):
    with (
        serve_ops(address, ops) as url,
        httpx.Client(base_url=url, trust_env=False, timeout=10) as http,
    ):
        yield http


def observed(telemetry):
    ops = NodeStatus(telemetry, stuck_after_s=60.0)
    ops.observe(snapshot)
    return ops


def test_listening_node_is_live_and_ready(telemetry):
    with client(observed(telemetry)) as http:
        for path in ("/healthz", "/readyz"):
            response = http.get(path)
            assert (response.status_code, response.json()) == (200, {"status": "ok"})
            assert response.headers["cache-control"] == "no-store"
        assert http.get("/").status_code == 404
        assert http.post("/healthz").status_code == 405


def test_starting_node_is_live_but_not_ready(telemetry):
    with client(NodeStatus(telemetry, stuck_after_s=60.0)) as http:
        assert http.get("/healthz").status_code == 200
        ready = http.get("/readyz")
        assert ready.status_code == 503
        assert "not listening" in ready.json()["reasons"][0]
        assert http.get("/health").json()["peers"] is None
        assert "zerostate_p2p" not in http.get("/metrics").text


def test_readiness_requires_reaching_bootstrap_peer_once(telemetry):
    snapshots = [snapshot(bootstrap=frozenset({CAROL}))]
    ops = NodeStatus(telemetry, stuck_after_s=60.0)
    ops.observe(lambda: snapshots[-1])
    with client(ops) as http:
        assert "bootstrap" in http.get("/readyz").json()["reasons"][0]

        snapshots.append(
            snapshot(bootstrap=frozenset({CAROL}), connected=frozenset({CAROL}))
        )
        ops.observe(lambda: snapshots[-1])
        assert http.get("/readyz").status_code == 200

        snapshots.append(snapshot(bootstrap=frozenset({CAROL}), connected=frozenset()))
        ops.observe(lambda: snapshots[-1])
        assert http.get("/readyz").status_code == 200


def test_blocked_loop_is_reported_with_503(telemetry):
    now_s = [100.0]
    ops = NodeStatus(
        telemetry, stuck_after_s=5.0, monitor=LoopMonitor(lambda: now_s[0])
    )
    ops.observe(snapshot)
    with client(ops) as http:
        now_s[0] += 5.0
        assert http.get("/healthz").status_code == 200
        now_s[0] += 0.5
        alive, ready = http.get("/healthz"), http.get("/readyz")
        assert alive.status_code == ready.status_code == 503
        assert alive.json() == {
            "status": "stuck",
            "reasons": ["the event loop has been blocked for 5.5 s"],
        }
        assert http.get("/health").status_code == 503
        assert "zerostate_p2p_connected_peers 1.0" in http.get("/metrics").text


def test_health_reports_each_component(telemetry):
    with client(observed(telemetry)) as http:
        report = http.get("/health").json()

    assert report["status"] == "ok"
    assert report["loop"]["silence_s"] >= 0
    assert report["peers"]["peer_id"] == ME
    assert report["peers"]["connected"] == 1
    assert report["peers"]["reports"] == [
        {
            "peer_id": BOB,
            "checked_at_unix_s": 1_799_999_999.0,
            "round_trip_s": 0.0004,
            "clock_offset_ns": -1_500_000,
            "clock_error_ns": 250_000,
            "failure": None,
        }
    ]
    assert report["guilds"] == {
        "count": 1,
        "counters": {"guild.refused.guild_full": 3},
    }
    assert report["payments"] == {
        "debts": 2,
        "warnings": ["low balance"],
        "unpaid": {
            "tasks": 5,
            "requesters": 3,
            "worst": [{"peer_id": BOB, "tasks": 3}, {"peer_id": CAROL, "tasks": 1}],
        },
        "unwanted": 4,
        "counters": {"channels.failed.chain_unreachable": 4},
    }
    assert report["telemetry"]["started"] == report["telemetry"]["ended"] == 1


def test_non_executor_reports_no_unpaid_tasks(telemetry):
    ops = NodeStatus(telemetry, stuck_after_s=60.0)
    ops.observe(lambda: snapshot(unpaid=None))
    with client(ops) as http:
        assert http.get("/health").json()["payments"]["unpaid"] is None
        assert "unpaid_tasks" not in http.get("/metrics").text


def test_metrics_show_the_account(telemetry):
    with client(observed(telemetry)) as http:
        lines = set(http.get("/metrics").text.splitlines())
    assert {
        "zerostate_payment_balance_wei 5000.0",
        "zerostate_payment_balance_low 1.0",
        "zerostate_payment_claimable_wei 7.0",
        "zerostate_payment_locked_wei 1000.0",
        "zerostate_payment_redeemable_wei 740.0",
        f'zerostate_payment_paid_wei{{peer_id="{BOB}"}} 300.0',
        f'zerostate_payment_earned_wei{{peer_id="{CAROL}"}} 40.0',
    } <= lines


def test_metrics_pass_promtool_check(telemetry):
    promtool = require("promtool")
    with client(observed(telemetry)) as http:
        response = http.get("/metrics")

    assert response.headers["content-type"].startswith("text/plain; version=0.0.4")
    checked = subprocess.run(
        [promtool, "check", "metrics"],
        input=response.text,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")
    for line in (
        'zerostate_p2p_events_total{event="peers.lost"} 2.0',
        'zerostate_p2p_events_total{event="gossip.lost"} 7.0',
        "zerostate_payment_debts 2.0",
        "zerostate_payment_unpaid_tasks 5.0",
        "zerostate_payment_unwanted_tasks 4.0",
        'zerostate_payment_events_total{event="channels.failed.chain_unreachable"} 4.0',
        'zerostate_guild_events_total{event="guild.refused.guild_full"} 3.0',
        'zerostate_p2p_round_trip_seconds_bucket{le="0.0005"} 1.0',
        "zerostate_p2p_round_trip_seconds_count 1.0",
        f'zerostate_p2p_clock_offset_seconds{{peer_id="{BOB}"}} -0.0015',
        'otel_sdk_span_started_total{otel_span_sampling_result="RECORD_AND_SAMPLE"} 1.0',
    ):
        assert line in response.text.splitlines()


def test_failed_snapshot_is_counted_and_logged(telemetry, caplog):
    ops = NodeStatus(telemetry, stuck_after_s=60.0)

    def fail():
        raise RuntimeError("a bug")

    ops.observe(fail)
    with client(ops) as http:
        assert http.get("/healthz").status_code == 200
        assert "zerostate_node_failed_ticks_total 1.0" in http.get("/metrics").text
    assert "failed to take a status snapshot" in caplog.text


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "localhost:1"}, 200),
        ({"Host": "[::1]"}, 200),
        ({"Host": "evil.example"}, 403),
        ({"Host": "127.0.0.1.evil.example"}, 403),
        ({"Host": "me@127.0.0.1"}, 403),
        ({"Host": ""}, 403),
        ({"Origin": "http://127.0.0.1:16686"}, 403),
    ],
)
def test_guard_rejects_foreign_host_and_origin(telemetry, headers, status):
    with client(observed(telemetry)) as http:
        assert http.get("/health", headers=headers).status_code == status


def test_oversized_request_head_returns_400(telemetry):
    with client(observed(telemetry)) as http:
        address = (http.base_url.host, http.base_url.port)
        with socket.create_connection(address, timeout=10) as endless:
            endless.sendall(b"GET / HTTP/1.1\r\nX-Long: " + b"x" * MAX_HEAD_BYTES)
            assert endless.recv(1024).startswith(b"HTTP/1.1 400 ")
        assert http.get("/healthz").status_code == 200


def test_idle_connections_do_not_block_requests(telemetry):
    with ExitStack() as held, client(observed(telemetry)) as http:
        address = (http.base_url.host, http.base_url.port)
        first = http.get("/healthz")
        for number in range(5 * MAX_CONNECTIONS):
            opened = held.enter_context(socket.create_connection(address, timeout=10))
            # Half of the connections stay silent; the rest send a partial request.
            opened.sendall(b"GET /healthz HTTP/1.1\r\n" * (number % 2))
            if number % 8 == 0:
                assert http.get("/healthz").status_code == first.status_code == 200


def test_port_in_use_raises_error(telemetry):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = ListenAddress("127.0.0.1", taken.getsockname()[1])
        with (
            pytest.raises(PortInUseError, match="ops_listen"),
            serve_ops(address, observed(telemetry)),
        ):
            """Unreachable."""


def test_non_local_address_raises_config_error(telemetry):
    address = ListenAddress("192.0.2.1", 0)
    with (
        pytest.raises(ConfigError, match="ops_listen"),
        serve_ops(address, observed(telemetry)),
    ):
        """Unreachable."""


def test_port_is_released_on_exit(telemetry):
    with serve_ops(ANY_PORT, observed(telemetry)) as url:
        port = int(url.rpartition(":")[2])
    with serve_ops(ListenAddress("127.0.0.1", port), observed(telemetry)) as again:
        assert again == url


@pytest.mark.parametrize(
    ("text", "parsed"),
    [
        ("127.0.0.1:8470", ListenAddress("127.0.0.1", 8470)),
        ("localhost:0", ListenAddress("127.0.0.1", 0)),
        ("[::1]:8470", ListenAddress("::1", 8470)),
        ("0.0.0.0:8470", ListenAddress("0.0.0.0", 8470)),
    ],
)
def test_listen_address_round_trips(text, parsed):
    assert ListenAddress.parse(text) == parsed
    assert ListenAddress.parse(str(parsed)) == parsed
    assert parsed.is_loopback == (parsed.host != "0.0.0.0")


@pytest.mark.parametrize(
    "text", ["", "8470", "127.0.0.1", "host:80", "127.0.0.1:", "127.0.0.1:x", ":80"]
)
def test_invalid_listen_address_is_rejected(text):
    with pytest.raises(ValueError, match="expected an IP address"):
        ListenAddress.parse(text)
    with pytest.raises(ValueError, match="port must be <= 65535"):
        ListenAddress.parse("127.0.0.1:65536")


async def test_pulse_measures_silence_and_lag(autojump_clock):
    monitor = LoopMonitor(trio.current_time)
    ticks = []

    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run, lambda: ticks.append(trio.current_time()))
        await trio.sleep(10 * TICK_S + 0.1)
        assert len(ticks) == 11
        assert monitor.silence_s() == pytest.approx(0.1)
        assert monitor.lag_s() == pytest.approx(0)
        nursery.cancel_scope.cancel()
    await trio.sleep(30)
    assert monitor.silence_s() == pytest.approx(30.1)


def test_unusable_executor_is_live_but_not_ready(telemetry):
    ops = NodeStatus(telemetry, stuck_after_s=60.0)
    ops.observe(lambda: snapshot(problems=("the disk is full",)))
    with client(ops) as http:
        assert http.get("/healthz").status_code == 200
        assert http.get("/readyz").status_code == 503
        assert http.get("/health").json()["reasons"] == ["the disk is full"]


def test_metrics_count_executed_tasks_by_outcome(telemetry):
    ops = NodeStatus(telemetry, stuck_after_s=60.0)
    durations = {"deadline": Histogram((1.0,), (1, 2), 9.5)}
    ops.observe(lambda: snapshot(task_durations=durations))
    with client(ops) as http:
        lines = http.get("/metrics").text.splitlines()

    name = "zerostate_executor_task_duration_seconds"
    assert 'zerostate_executor_tasks_total{outcome="deadline"} 3.0' in lines
    assert f'{name}_bucket{{le="1.0",outcome="deadline"}} 1.0' in lines
    assert f'{name}_sum{{outcome="deadline"}} 9.5' in lines
