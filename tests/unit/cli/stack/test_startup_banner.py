"""What ``zerostate up`` says when the stack is ready."""

from pathlib import Path

from kit.export.certificates import make_certificates
from zerostate.cli.stack.startup_banner import exposure_lines, ready_lines
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.config.settings import StackUrls
from zerostate.stack.server.port_info import Port


def urls(**changed) -> StackUrls:
    usual = {
        "otlp_http": "http://127.0.0.1:4318",
        "otlp_grpc": "127.0.0.1:4317",
        "ui": "http://127.0.0.1:16686",
        "token": None,
    }
    return StackUrls(**usual | changed)


def test_it_says_where_to_look_where_to_send_and_where_the_data_is():
    assert ready_lines(urls(), Path("/data")) == [
        "Look at traces   http://127.0.0.1:16686",
        "Send traces to   http://127.0.0.1:4318 (OTLP over HTTP)",
        "                 127.0.0.1:4317 (OTLP over gRPC)",
        "Traces are in    /data",
        "Try it out       zerostate doctor",
        "Ctrl-C stops the stack.",
    ]


def test_the_command_to_try_it_out_names_what_is_not_as_usual():
    lines = ready_lines(urls(otlp_http="http://127.0.0.1:1", token="t"), Path("/data"))

    assert lines[4] == (
        "Try it out       OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1 "
        "zerostate doctor --url http://127.0.0.1:16686"
    )


def test_the_command_to_try_it_out_has_what_the_ports_ask_for(tmp_path):
    files = make_certificates(tmp_path)
    tls = TlsFiles(
        cert_file=files.ca, key_file=files.server_key, client_ca_file=files.ca
    )
    ports = port("page", 16686), port("OTLP over HTTP", 4318, tls=tls)
    command = ready_lines(urls(ports=ports), Path("/data"), token="s3cret")[4]

    assert command == (
        "Try it out       "
        "OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20s3cret "
        f"OTEL_EXPORTER_OTLP_CERTIFICATE={files.ca} "
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=CERTIFICATE "
        "OTEL_EXPORTER_OTLP_CLIENT_KEY=KEY "
        "ZEROSTATE_TOKEN=s3cret zerostate doctor"
    )


def test_who_has_a_certificate_of_an_authority_is_not_told_to_name_it(tmp_path):
    files = make_certificates(tmp_path)
    tls = TlsFiles(cert_file=files.server, key_file=files.server_key)
    sending = port("OTLP over HTTP", 4318, tls=tls, protection="none")

    lines = ready_lines(urls(ports=(sending,)), Path("/data"))
    assert lines[4] == "Try it out       zerostate doctor"


def test_a_protocol_that_is_not_served_is_not_offered():
    lines = ready_lines(urls(otlp_http=""), Path("/data"))

    assert lines[1:3] == [
        "Send traces to   127.0.0.1:4317 (OTLP over gRPC)",
        "Traces are in    /data",
    ]
    assert "OTEL_EXPORTER_OTLP_PROTOCOL=grpc zerostate doctor" in lines[3]


def port(purpose: str, number: int, **more) -> Port:
    option = "--ui" if number == 16686 else "--otlp"
    usual = {"host": "0.0.0.0", "protection": "token"}
    return Port(purpose=purpose, option=option, number=number, **usual | more)


def told(*ports: Port, shows_token: bool = False, **changed) -> list[str]:
    shown = urls(ports=ports, **changed)
    return exposure_lines(shown, Path("/my data"), shows_token=shows_token)


def test_what_others_can_reach_is_told_with_its_protection_and_what_to_do():
    assert told(
        port("page and APIs", 16686),
        port("OTLP over HTTP", 4318, protection="none"),
        port("OTLP over gRPC", 4317, host="127.0.0.1"),
        token="t",
    ) == [
        "Other machines can reach",
        "  page and APIs   0.0.0.0:16686  with a token that may read  not encrypted",
        "  OTLP over HTTP  0.0.0.0:4318   open to everybody           not encrypted",
        "  They use this machine's name or address instead of 127.0.0.1.",
        "Lasting tokens   zerostate token add NAME --read --data '/my data'",
        "                 zerostate token add NAME --write --data '/my data'",
        "Open ports take spans from anybody. Without --open-otlp, they ask for a token.",
        "Tokens and traces can be read on their way. --tls-cert and --tls-key encrypt them.",
    ]


def test_there_is_nothing_to_say_of_ports_that_only_this_machine_reaches():
    assert told(port("page and APIs", 16686, host="::1", protection="none")) == []


def test_a_token_is_shown_to_people_and_kept_out_of_logs():
    page = port("page and APIs", 16686)

    assert "s3cret" not in "".join(told(page, token="s3cret"))
    assert "Token            s3cret" in told(page, token="s3cret", shows_token=True)


def test_who_has_tokens_is_not_told_how_to_make_them():
    page = port("page and APIs", 16686)

    assert "Lasting tokens" not in "".join(
        told(page, token="t", has_lasting_tokens=True)
    )
