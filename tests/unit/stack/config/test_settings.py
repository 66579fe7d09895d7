from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config import StackConfig, StackUrls, default_data_dir
from zerostate.stack.server.sockets import url_host


def test_defaults_are_well_known_ports_on_loopback():
    config = StackConfig(data_dir=Path("x"))

    assert (config.host, config.otlp_http_port) == ("127.0.0.1", 4318)
    assert (config.otlp_grpc_port, config.ui_port) == (4317, 16686)


def test_all_invalid_settings_are_reported():
    with pytest.raises(ConfigError) as caught:
        StackConfig(
            data_dir=Path("x"),
            host=" ",
            otlp_http_port=70_000,
            otlp_grpc_port=5,
            ui_port=5,
            bounds=StoreBounds(max_spans=0, max_bytes=10, generation_bytes=6),
        )

    fields = [problem.partition(":")[0] for problem in caught.value.problems]
    assert fields == [
        "bounds.max_spans",
        "bounds.generation_spans",
        "bounds.generation_bytes",
        "host",
        "otlp_http_port",
        "ui_port",
    ]
    assert "--otlp-grpc and --ui" in caught.value.problems[-1]


def test_port_zero_may_be_repeated():
    StackConfig(data_dir=Path("x"), otlp_http_port=0, otlp_grpc_port=0, ui_port=0)


def test_page_url_includes_token_if_required():
    addresses = {"otlp_http": "a", "otlp_grpc": "b", "ui": "http://h:1"}

    assert StackUrls(**addresses, token=None).page == "http://h:1"
    assert StackUrls(**addresses, token="t").page == "http://h:1/?token=t"


@pytest.mark.parametrize(
    ("host", "written"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("::1", "[::1]"),
        ("0.0.0.0", "127.0.0.1"),
        ("::", "[::1]"),
        ("localhost", "localhost"),
    ],
)
def test_url_host_maps_bind_address_to_local_address(host, written):
    assert url_host(host) == written


def test_default_data_dir_uses_xdg_data_home():
    environ = {"XDG_DATA_HOME": "/data", "HOME": "/home/u"}

    assert default_data_dir(environ) == Path("/data/zerostate")


@pytest.mark.parametrize(
    "xdg", [{}, {"XDG_DATA_HOME": ""}, {"XDG_DATA_HOME": "relative"}]
)
def test_default_data_dir_falls_back_to_home(xdg):
    assert default_data_dir({"HOME": "/home/u", **xdg}) == Path(
        "/home/u/.local/share/zerostate"
    )


def test_default_data_dir_without_home_suggests_option():
    with pytest.raises(ConfigError, match="--data"):
        default_data_dir({})
