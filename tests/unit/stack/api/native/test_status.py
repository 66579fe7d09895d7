from pathlib import Path

from starlette.applications import Starlette

import zerostate
from kit.stack.client import AppClient
from zerostate.stack.api.native.status import status_route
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


def _get(config: StackConfig, problem: str = "") -> tuple[dict, str]:
    route = status_route(config, URLS, lambda: problem)
    response = AppClient(Starlette(routes=[route])).get("/api/zs/about")
    return response.json(), response.text


def test_status_reports_endpoints_settings_and_disk_usage(tmp_path: Path) -> None:
    (tmp_path / "1.parquet").write_bytes(b"x" * 70)
    (tmp_path / "catalog.db").write_bytes(b"x" * 30)
    status, text = _get(StackConfig(data_dir=tmp_path), "the disk is full")
    assert status["version"] == zerostate.__version__
    assert status["otlpHttp"] == "http://127.0.0.1:4318"
    assert status["problem"] == "the disk is full"
    assert status["disk"]["usedBytes"] == 100
    assert status["disk"]["freeBytes"] > 0
    assert status["settings"]["dataDirectory"] == str(tmp_path)
    assert status["settings"]["keepSeconds"] == 7 * 24 * 3600
    assert status["settings"]["maxSpans"] is None
    assert "a-secret-token" not in text


def test_status_reports_port_exposure(tmp_path: Path) -> None:
    status, _ = _get(StackConfig(data_dir=tmp_path))
    assert [(port["number"], port["exposed"]) for port in status["ports"]] == [
        (16686, False),
        (4318, True),
    ]
    assert status["ports"][1]["protection"] == "token"
    assert status["sendingNeedsToken"] is True


def test_status_omits_store_password(tmp_path: Path) -> None:
    store = StoreAddress.parse("clickhouse://me:a-secret@127.0.0.1:8123/traces")
    status, text = _get(StackConfig(data_dir=tmp_path, store=store))
    assert status["settings"]["store"] == "127.0.0.1:8123/traces"
    assert status["disk"] is None
    assert "a-secret" not in text


def test_missing_data_directory_gives_null_disk_usage(tmp_path: Path) -> None:
    status, _ = _get(StackConfig(data_dir=tmp_path / "gone"))
    assert status["disk"] is None
