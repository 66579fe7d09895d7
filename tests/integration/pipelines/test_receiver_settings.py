"""Inline certificates, cipher suites, basic authentication and ``from_context`` on real ports."""

import asyncio
import json
import time
from pathlib import Path

import pytest

from kit.export.certificates import make_certificates
from kit.processes.forked import ForkedProcess
from kit.processes.held_ports import held_ports
from kit.stack.pipelines import request
from kit.stack.processors import items_in
from zerostate.stack.__main__ import main
from zerostate.stack.otlp import Span
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.exporters.otlp_grpc import GrpcSender
from zerostate.stack.pipelines.exporters.otlp_http import HttpSender
from zerostate.stack.pipelines.exporters.sending import PermanentError, RetryableError

ALLOWED = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
OTHER = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"
KEYS = ("client.address", "auth.username", "metadata.X-Tenant")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("stack")
    files = make_certificates(directory)
    tls = {
        "cert_pem": files.server.read_text(),
        "key_pem": files.server_key.read_text(),
        "client_ca_file": str(files.ca),
    }
    options = {
        "otlp_grpc": {"tls": tls, "include_metadata": True},
        "otlp_http": {
            "tls": tls | {"max_version": "1.2", "cipher_suites": [ALLOWED]},
            "include_metadata": True,
        },
        "otlp_http/plain": {"tls": tls},
    }
    with held_ports(len(options)) as numbers:
        ports = dict(zip(options, numbers, strict=True))
        receivers = {
            f"otlp/{port}": {
                "protocols": {
                    name[5:9]: options[name]
                    | {
                        "endpoint": f"127.0.0.1:{port}",
                        "auth": {"authenticator": "basicauth"},
                    }
                }
            }
            for name, port in ports.items()
        }
        actions = [
            {"key": key, "from_context": key, "action": "upsert"} for key in KEYS
        ]
        stages = {
            "receivers": list(receivers),
            "processors": ["resource"],
            "exporters": ["file"],
        }
        file = {
            "extensions": {"basicauth": {"htpasswd": {"inline": "u:p"}}},
            "receivers": receivers,
            "processors": {"resource": {"attributes": actions}},
            "exporters": {"file": {"path": f"{directory}/out", "format": "proto"}},
            "service": {"extensions": ["basicauth"], "pipelines": {"traces": stages}},
        }
        (directory / "c.yaml").write_text(json.dumps(file))
        # StackProcess would pass port options, which conflict with the endpoints.
        words = ("--data", directory / "data", "--ui", "0", "--ready-json")
        with ForkedProcess(main, *words, "--config", directory / "c.yaml") as stack:
            assert stack.stdout.readline(), stack.communicate(60)
            yield ports, files, directory / "out"


def send(server, name, password="p", **tls):
    """Export a span with the exporter `name`, and return the attributes that it got."""
    ports, files, output = server
    tls |= {
        "ca_pem": files.ca.read_text(),
        "cert_pem": files.client.read_text(),
        "key_pem": files.client_key.read_text(),
    }
    exporter = {
        "endpoint": f"https://127.0.0.1:{ports[name]}",
        "tls": tls,
        "headers": {"x-tenant": "acme"},
        "auth": {"authenticator": "basicauth"},
    }
    file = {
        "extensions": {
            "basicauth": {"client_auth": {"username": "u", "password": password}}
        },
        "receivers": {"otlp": None},
        "exporters": {name: exporter},
        "service": {
            "extensions": ["basicauth"],
            "pipelines": {"traces": {"receivers": ["otlp"], "exporters": [name]}},
        },
    }
    [pipeline] = parse_configuration(json.dumps(file), Path("c.yaml")).pipelines
    span = Span(b"\1" * 16, time.time_ns().to_bytes(8), name=name)

    async def export():
        kind = GrpcSender if name == "otlp_grpc" else HttpSender
        sender = kind(pipeline.exporters[0].settings)
        try:
            await sender.send(request(span))
        finally:
            await sender.aclose()

    asyncio.run(export())
    [item] = [item for item in items_in(output, "traces") if item["name"] == name]
    attributes = item["resource"]["attributes"]
    return [attributes.get(key, {}).get("stringValue") for key in KEYS]


@pytest.mark.parametrize(
    ("name", "tenant"),
    [("otlp_grpc", "acme"), ("otlp_http", "acme"), ("otlp_http/plain", None)],
)
def test_from_context_reads_the_authenticated_request(server, name, tenant) -> None:
    assert send(server, name) == ["127.0.0.1", "u", tenant]


@pytest.mark.parametrize("name", ["otlp_grpc", "otlp_http"])
def test_wrong_password_is_rejected(server, name) -> None:
    with pytest.raises(PermanentError, match="invalid basic credentials"):
        send(server, name, "wrong")


@pytest.mark.parametrize("tls", [{"cipher_suites": [OTHER]}, {"min_version": "1.3"}])
def test_handshake_fails_without_common_suite_or_version(server, tls) -> None:
    with pytest.raises(RetryableError, match="cannot reach"):
        send(server, "otlp_http", **tls)
