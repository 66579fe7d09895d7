"""Validation of export destination settings."""

import gzip
import math
import sys
from pathlib import Path

import pytest
import zstandard
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from kit.export.certificates import make_certificates
from zerostate.errors import ConfigError
from zerostate.telemetry.export import (
    Compression,
    DestinationConfig,
    FileTarget,
    GrpcTarget,
    HttpTarget,
    SpoolConfig,
    TlsConfig,
    datadog,
    new_relic,
    parse_headers,
)
from zerostate.telemetry.export.compression import compressor

URL = "http://localhost:4318/v1/traces"


def test_headers_are_percent_decoded() -> None:
    headers = parse_headers(
        "api-key=a%20b%3D%2C, X-Other = c=d ,,", setting="OTEL_EXPORTER_OTLP_HEADERS"
    )

    assert headers == {"api-key": "a b=,", "x-other": "c=d"}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("key", "entry 1 is not key=value"),
        ("a=1,b", "entry 2 is not key=value"),
        ("a%20b=1", "'a b' is not a valid header name"),
        ("=1", "'' is not a valid header name"),
        ("a=1%0d%0aEvil:%20yes", "the value of 'a' contains invalid characters"),
        ("Content-Length=1", "'content-length' is set by the exporter itself"),
    ],
)
def test_invalid_header_is_rejected(text: str, problem: str) -> None:
    with pytest.raises(ConfigError, match=problem):
        parse_headers(text, setting="HEADERS")


def test_header_error_omits_values() -> None:
    with pytest.raises(ConfigError) as caught:
        HttpTarget(url=URL, headers={"api-key": "s3cret\n"})

    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("target", [HttpTarget, GrpcTarget])
@pytest.mark.parametrize("headers", [{"a": 5}, {"a": b"x"}, {"a": None}, {5: "x"}])
def test_non_string_header_is_rejected(target, headers) -> None:
    with pytest.raises(ConfigError, match="is not a string"):
        target(url=URL, headers=headers)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("a$b", "x"),
        ("x-bin", "text"),
        ("X-Bin", "text"),
        ("grpc-timeout", "1S"),
        ("te", "x"),
        ("a", "\xe9"),
        ("a", "\t"),
    ],
)
def test_invalid_grpc_metadata_is_rejected_only_for_grpc(key: str, value: str) -> None:
    HttpTarget(url=URL, headers={key: value})

    with pytest.raises(ConfigError, match="gRPC"):
        GrpcTarget(url=URL, headers={key: value})


def test_valid_grpc_metadata_is_accepted() -> None:
    GrpcTarget(
        url=URL, headers={"X-api_key.2": " ~a b!", "tenant": "", "x-binary": "1"}
    )


def test_repr_omits_headers() -> None:
    target = HttpTarget(url=URL, headers={"api-key": "s3cret"})

    assert "s3cret" not in repr(target)
    assert "s3cret" not in repr(datadog("s3cret"))


@pytest.mark.parametrize("target", [HttpTarget, GrpcTarget])
@pytest.mark.parametrize(
    "url",
    [
        "",
        "localhost:4318",
        "ftp://localhost/",
        "http://",
        "http://host:99999/",
        "http://host:0/",
        "http://host:x/",
        "http://[::1/",
        "http://ho st/",
        "http://host/\r\nEvil: yes",
        "http://hö.example/",
    ],
)
def test_invalid_url_error_includes_example(target, url: str) -> None:
    with pytest.raises(ConfigError, match="for example, use http://localhost"):
        target(url=url)


def test_url_password_is_rejected_and_not_quoted() -> None:
    with pytest.raises(ConfigError) as caught:
        HttpTarget(url="http://me:s3cret@localhost/")

    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    ("target", "server"),
    [
        (HttpTarget(url="http://localhost"), ("localhost", 80)),
        (HttpTarget(url="https://collector/v1/traces"), ("collector", 443)),
        (HttpTarget(url="http://[::1]:4318/"), ("::1", 4318)),
        (GrpcTarget(url="http://localhost"), ("localhost", 4317)),
        (FileTarget(path="spans.jsonl"), ("", 0)),
    ],
)
def test_target_reports_host_and_port(target, server: tuple[str, int]) -> None:
    assert target.server == server


def test_grpc_rejects_zstd() -> None:
    with pytest.raises(ConfigError, match="use gzip or none"):
        GrpcTarget(url="http://localhost:4317", compression=Compression.ZSTD)


@pytest.mark.parametrize(
    ("module", "extra", "target"),
    [
        ("zstandard", "zstd", HttpTarget(url=URL, compression=Compression.ZSTD)),
        ("grpc", "grpc", GrpcTarget(url="http://localhost:4317")),
    ],
    ids=["zstd", "grpc"],
)
def test_missing_package_error_names_extra(
    module: str,
    extra: str,
    target: HttpTarget | GrpcTarget,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(sys.modules, module, None)

    with pytest.raises(ConfigError, match=rf" install .*\[{extra}\]"):
        target.open()


def test_compression_round_trips() -> None:
    data = b"span" * 1000

    assert gzip.decompress(compressor(Compression.GZIP)(data)) == data
    packed = compressor(Compression.ZSTD)(data)
    assert zstandard.ZstdDecompressor().decompress(packed) == data
    assert compressor(Compression.NONE)(data) is data


def test_destination_config_reports_all_problems() -> None:
    with pytest.raises(ConfigError) as caught:
        DestinationConfig(
            target=HttpTarget(url=URL),
            name="../up",
            timeout_s=0,
            max_request_bytes=100,
            max_pending_bytes=99,
            spool=SpoolConfig(directory="spool", max_bytes=99),
        )

    assert len(caught.value.problems) == 4


@pytest.mark.parametrize("nonsense", [math.nan, -1, 0, None, "5"])
def test_invalid_timeout_is_rejected(nonsense) -> None:
    with pytest.raises(ConfigError, match=r"^timeout_s: "):
        DestinationConfig(target=HttpTarget(url=URL), timeout_s=nonsense)


def test_file_target_requires_existing_directory(tmp_path: Path) -> None:
    target = FileTarget(path=str(tmp_path / "missing" / "spans.jsonl"))

    with pytest.raises(ConfigError, match="create it first"):
        target.open()


def test_file_target_reports_all_problems() -> None:
    with pytest.raises(ConfigError) as caught:
        FileTarget(path="", max_bytes=0, max_files=0)

    assert len(caught.value.problems) == 3


def test_client_certificate_requires_key() -> None:
    with pytest.raises(ConfigError, match="must be set together"):
        TlsConfig(client_certificate_file="me.pem")


@pytest.mark.parametrize("name", ["ca_file", "client_certificate_file"])
def test_unreadable_certificate_error_names_file(tmp_path: Path, name: str) -> None:
    missing = str(tmp_path / "missing.pem")
    files = {"ca_file": missing}
    if name != "ca_file":
        files = {"client_certificate_file": missing, "client_key_file": missing}
    target = HttpTarget(url="https://localhost/", tls=TlsConfig(**files))

    with pytest.raises(ConfigError, match=rf"tls\.{name}: .*missing\.pem"):
        target.open()


def test_datadog_preset() -> None:
    destination = datadog("key", site="datadoghq.eu")

    target = destination.target
    assert isinstance(target, HttpTarget)
    assert target.url == "https://otlp.datadoghq.eu/v1/traces"
    assert target.headers == {"dd-api-key": "key", "compute_stats": "true"}
    assert destination.max_request_bytes == 3_200_000


def test_new_relic_preset() -> None:
    destination = new_relic("key", region="eu")

    target = destination.target
    assert isinstance(target, HttpTarget)
    assert target.url == "https://otlp.eu01.nr-data.net/v1/traces"
    assert target.headers == {"api-key": "key"}
    assert destination.max_request_bytes == 1_000_000


@pytest.mark.parametrize(
    ("make", "problem"),
    [
        (lambda: datadog(""), "set DD_API_KEY"),
        (lambda: datadog("key", site="example.com"), "is not one of datadoghq.com"),
        (lambda: new_relic(""), "set NEW_RELIC_LICENSE_KEY"),
        (lambda: new_relic("key", region="moon"), "is not one of us, eu"),
    ],
)
def test_preset_rejects_invalid_arguments(make, problem: str) -> None:
    with pytest.raises(ConfigError, match=problem):
        make()


def test_encrypted_key_does_not_prompt_for_password(tmp_path: Path) -> None:
    files = make_certificates(tmp_path)
    key = load_pem_private_key(files.client_key.read_bytes(), None)
    encrypted = tmp_path / "encrypted.pem"
    password = BestAvailableEncryption(b"x")
    encrypted.write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, password)
    )
    tls = TlsConfig(
        client_certificate_file=str(files.client), client_key_file=str(encrypted)
    )

    with pytest.raises(ConfigError, match=r"with .*encrypted\.pem"):
        tls.context()
