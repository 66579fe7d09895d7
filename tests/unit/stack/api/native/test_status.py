from pathlib import Path

from starlette.applications import Starlette

import zerostate
from kit.stack.client import AppClient
from zerostate.stack.api.native.status import about_route
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.port_info import Port

URLS = StackUrls(
    otlp_http="http://127.0.0.1:4318",
    otlp_grpc="127.0.0.1:4317",
    ui="http://127.0.0.1:16686",
    token="a-secret-token",
    ports=(
        Port(purpose="page", option="--ui", host="127.0.0.1", number=16686),
        Port(
            purpose="OTLP over HTTP",
            option="--otlp-http",
            host="0.0.0.0",
            number=4318,
            protection="token",
        ),
    ),
)


def _ask(config: StackConfig, problem: str = "") -> tuple[dict, str]:
    route = about_route(config, URLS, lambda: problem)
    answer = AppClient(Starlette(routes=[route])).get("/api/zs/about")
    return answer.json(), answer.text


def test_a_stack_tells_where_it_listens_and_what_its_files_take(tmp_path: Path) -> None:
    (tmp_path / "1.parquet").write_bytes(b"x" * 70)
    (tmp_path / "catalog.db").write_bytes(b"x" * 30)
    told, text = _ask(StackConfig(data_dir=tmp_path), "the disk is full")
    assert told["version"] == zerostate.__version__
    assert told["otlpHttp"] == "http://127.0.0.1:4318"
    assert told["problem"] == "the disk is full"
    assert told["disk"]["usedBytes"] == 100
    assert told["disk"]["freeBytes"] > 0
    assert told["settings"]["dataDirectory"] == str(tmp_path)
    assert told["settings"]["keepSeconds"] == 7 * 24 * 3600
    assert told["settings"]["maxSpans"] is None
    assert "a-secret-token" not in text


def test_a_stack_tells_who_can_reach_it(tmp_path: Path) -> None:
    told, _ = _ask(StackConfig(data_dir=tmp_path))
    assert [(one["number"], one["exposed"]) for one in told["ports"]] == [
        (16686, False),
        (4318, True),
    ]
    assert told["ports"][1]["protection"] == "token"
    assert told["sendingNeedsToken"] is True


def test_a_server_is_named_without_its_password(tmp_path: Path) -> None:
    store = StoreAddress.parse("clickhouse://me:a-secret@127.0.0.1:8123/traces")
    told, text = _ask(StackConfig(data_dir=tmp_path, store=store))
    assert told["settings"]["store"] == "127.0.0.1:8123/traces"
    assert told["disk"] is None
    assert "a-secret" not in text


def test_a_directory_that_is_gone_is_no_reason_to_say_nothing(tmp_path: Path) -> None:
    told, _ = _ask(StackConfig(data_dir=tmp_path / "gone"))
    assert told["disk"] is None
