"""``--host auto`` and ``--open-all``."""

from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest

from zerostate.stack.app.ports import receiver_ports, ui_port_settings
from zerostate.stack.config.container import all_interfaces, has_own_network
from zerostate.stack.config.options import StackOptions
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT

SINGLE_SIGN_ON = {
    "user_header": "X-User",
    "trusted_proxy": ["192.0.2.1"],
    "public_url": "http://localhost:8080",
}


@pytest.mark.parametrize(
    ("sysctls", "interface", "expected"),
    [
        (["somaxconn"], "eth0", True),
        (["somaxconn", "netdev_max_backlog"], "eth0", False),
        (["somaxconn"], "docker0", False),
        ([], "eth0", False),
    ],
    ids=["container", "host", "nested host", "hidden settings"],
)
def test_own_network_is_detected(
    tmp_path: Path, sysctls: list[str], interface: str, *, expected: bool
) -> None:
    for name in sysctls:
        (tmp_path / name).touch()

    assert has_own_network(tmp_path, lambda: [(1, "lo"), (2, interface)]) is expected


def test_system_without_proc_has_no_own_network(tmp_path: Path) -> None:
    assert not has_own_network(tmp_path / "missing")


def config(data: Path, *, is_isolated: bool, **given: Any) -> StackConfig:
    values: dict[str, Any] = {
        field.name: field.type() if field.type in (str, int, bool) else None
        for field in fields(StackOptions)
    }
    options = StackOptions(**values | {"data": data, "host": "auto"} | given)
    return options.to_config(frozenset({"host"}), lambda: is_isolated)


def test_auto_host_outside_a_container_is_the_default(tmp_path: Path) -> None:
    settings = config(tmp_path, is_isolated=False, open_all=True)

    assert settings.host == "127.0.0.1"
    assert not settings.is_chosen("host")  # Otherwise ::1 would not be bound.
    assert not settings.open_all


@pytest.mark.parametrize(
    ("given", "ui", "otlp"),
    [
        ({}, "token", "token"),
        ({"open_otlp": True}, "token", "none"),
        ({"open_all": True}, "none", "none"),
        ({"open_all": True, "require_tokens": True}, "token", "token"),
        ({"open_all": True, "public_url": "https://traces.example"}, "token", "none"),
        ({"open_all": True, **SINGLE_SIGN_ON}, "token", "none"),
        ({"open_all": True, "host": "0.0.0.0"}, "token", "token"),
    ],
)
@pytest.mark.threat("remote-access")
def test_container_needs_tokens_unless_they_are_turned_off(
    tmp_path: Path, given: dict[str, Any], ui: str, otlp: str
) -> None:
    settings = config(tmp_path, is_isolated=True, **given)
    receivers = receiver_ports(settings, DEFAULT)
    ports = ui_port_settings(settings, receivers), *receivers

    assert {port.host for port in ports} == {given.get("host", all_interfaces())}
    assert [port.protection for port in ports] == [ui, otlp, otlp]


def test_open_all_with_an_explicit_host_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    config(tmp_path, is_isolated=True, open_all=True)
    assert caplog.messages == []

    config(tmp_path, is_isolated=True, open_all=True, host="0.0.0.0")
    assert caplog.messages == ["--open-all is ignored, because it requires --host auto"]
