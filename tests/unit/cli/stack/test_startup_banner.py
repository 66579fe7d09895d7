"""The startup banner of ``zerostate up``."""

from pathlib import Path

import pytest

from kit.export.certificates import make_certificates
from zerostate.cli.stack.startup_banner import exposure_lines, ready_lines
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.config.settings import StackUrls
from zerostate.stack.server.port_info import Port


def urls(**changed) -> StackUrls:
    defaults = {
        "otlp_http": "http://127.0.0.1:4318",
        "otlp_grpc": "127.0.0.1:4317",
        "ui": "http://127.0.0.1:16686",
        "token": None,
    }
    return StackUrls(**defaults | changed)


def test_banner_shows_ui_receivers_and_storage():
    assert ready_lines(urls(), Path("/data")) == [
        "Web UI           http://127.0.0.1:16686",
        "Send traces to   http://127.0.0.1:4318 (OTLP over HTTP)",
        "                 127.0.0.1:4317 (OTLP over gRPC)",
        "Storage          /data",
        "Test with        zerostate doctor",
        "Press Ctrl-C to stop.",
    ]


def test_doctor_command_includes_non_default_urls():
    lines = ready_lines(urls(otlp_http="http://127.0.0.1:1", token="t"), Path("/data"))

    assert lines[4] == (
        "Test with        OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1 "
        "zerostate doctor --url http://127.0.0.1:16686"
    )


def test_doctor_command_includes_token_and_certificates(tmp_path):
    files = make_certificates(tmp_path)
    tls = TlsFiles(
        cert_file=files.ca, key_file=files.server_key, client_ca_file=files.ca
    )
    ports = port("page", 16686), port("OTLP over HTTP", 4318, tls=tls)
    command = ready_lines(urls(ports=ports), Path("/data"), token="s3cret")[4]

    assert command == (
        "Test with        "
        "OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20s3cret "
        f"OTEL_EXPORTER_OTLP_CERTIFICATE={files.ca} "
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=CERTIFICATE "
        "OTEL_EXPORTER_OTLP_CLIENT_KEY=KEY "
        "ZEROSTATE_TOKEN=s3cret zerostate doctor"
    )


def test_doctor_command_omits_ca_signed_certificate(tmp_path):
    files = make_certificates(tmp_path)
    tls = TlsFiles(cert_file=files.server, key_file=files.server_key)
    receiver = port("OTLP over HTTP", 4318, tls=tls, protection="none")

    lines = ready_lines(urls(ports=(receiver,)), Path("/data"))
    assert lines[4] == "Test with        zerostate doctor"


def test_disabled_protocol_is_omitted():
    lines = ready_lines(urls(otlp_http=""), Path("/data"))

    assert lines[1:3] == [
        "Send traces to   127.0.0.1:4317 (OTLP over gRPC)",
        "Storage          /data",
    ]
    assert "OTEL_EXPORTER_OTLP_PROTOCOL=grpc zerostate doctor" in lines[3]


def port(purpose: str, number: int, **more) -> Port:
    option = "--ui" if number == 16686 else "--otlp"
    defaults = {"host": "0.0.0.0", "protection": "token"}
    return Port(purpose=purpose, option=option, number=number, **defaults | more)


def exposure(*ports: Port, shows_token: bool = False, **changed) -> list[str]:
    stack_urls = urls(ports=ports, **changed)
    return exposure_lines(stack_urls, Path("/my data"), shows_token=shows_token)


def test_exposed_ports_are_listed_with_protection_and_advice():
    assert exposure(
        port("page and APIs", 16686),
        port("OTLP over HTTP", 4318, protection="none"),
        port("OTLP over gRPC", 4317, host="127.0.0.1"),
        token="t",
    ) == [
        "Exposed to the network",
        "  page and APIs   0.0.0.0:16686  read token         not encrypted",
        "  OTLP over HTTP  0.0.0.0:4318   no authentication  not encrypted",
        "  From other machines, replace 127.0.0.1 with this machine's name or address.",
        "Create tokens    zerostate token add NAME --read --data '/my data'",
        "                 zerostate token add NAME --write --data '/my data'",
        "Open ports accept spans from any client. Remove --open-otlp to require a token.",
        "Tokens and traces are sent in plaintext. Use --tls-cert and --tls-key for TLS.",
    ]


def test_loopback_ports_are_not_listed():
    assert exposure(port("page and APIs", 16686, host="::1", protection="none")) == []


@pytest.mark.threat("token-disclosure")
def test_token_is_shown_only_interactively():
    ui_port = port("page and APIs", 16686)

    assert "s3cret" not in "".join(exposure(ui_port, token="s3cret"))
    assert "Token            s3cret" in exposure(
        ui_port, token="s3cret", shows_token=True
    )


def test_token_advice_is_omitted_when_tokens_exist():
    ui_port = port("page and APIs", 16686)

    assert "Create tokens" not in "".join(
        exposure(ui_port, token="t", has_lasting_tokens=True)
    )


def test_banner_shows_public_url_before_local_url():
    lines = ready_lines(urls(), Path("/data"), public_url="https://ops.example/traces")
    assert lines[0] == "Web UI           https://ops.example/traces/"
    assert lines[1].strip() == f"{urls().ui} (without the proxy)"


def test_container_advice_shows_how_to_get_in():
    stack_urls = urls(ports=(port("page and APIs", 16686),), token="s3cret")
    text = "\n".join(
        exposure_lines(stack_urls, None, shows_token=False, in_container=True)
    )

    assert "docker exec CONTAINER zerostate token add NAME --read\n" in text
    assert "ZEROSTATE_OPEN_ALL=1" in text
    assert "s3cret" not in text


def test_open_all_warning_names_its_own_option():
    stack_urls = urls(ports=(port("page and APIs", 16686, protection="none"),))
    text = "".join(exposure_lines(stack_urls, None, shows_token=False, open_all=True))

    assert "remove --open-all" in text
    assert "--open-otlp" not in text
