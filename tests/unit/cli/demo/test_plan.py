"""Roles, peer configuration and port selection of the demo."""

import json
import os
import socket
from contextlib import contextmanager
from dataclasses import astuple, replace
from importlib.util import find_spec

import pytest

from zerostate.cli.demo.network import LAZY_IMPORTS
from zerostate.cli.demo.plan import (
    MAX_PEERS,
    DemoPorts,
    NetworkPlan,
    choose_ports,
    make_identity,
    peer_spec,
    roles,
)
from zerostate.errors import PortInUseError


def test_three_peers_are_requester_executor_and_member():
    peer_roles = roles(3)

    assert [role.service for role in peer_roles] == ["requester", "executor", "member"]
    assert [role.capabilities for role in peer_roles] == [(), ("wasm",), ("witness",)]


@pytest.mark.parametrize("peers", [4, MAX_PEERS])
def test_further_peers_are_numbered_members(peers):
    peer_roles = roles(peers)

    assert len({role.service for role in peer_roles}) == peers
    assert peer_roles[3].service == "member-2"
    assert {role.role for role in peer_roles[2:]} == {"member"}


def test_peer_config_lists_other_peers_and_stack(tmp_path):
    peer_roles = roles(3)
    peer_ids = {role: make_identity(tmp_path / role.service) for role in peer_roles}
    plan = NetworkPlan(
        peers=3, data_dir=tmp_path, is_data_dir_explicit=False, run_dir=tmp_path
    )

    spec = peer_spec(plan, DemoPorts(otlp_http=1), peer_roles[1], peer_ids)

    config = json.loads((tmp_path / "executor" / "config.json").read_text())
    assert spec.arguments == ("--config", str(tmp_path / "executor" / "config.json"))
    assert config["known"] == [peer_ids[peer_roles[0]], peer_ids[peer_roles[2]]]
    assert config["otlp_endpoint"] == "http://127.0.0.1:1"
    assert config["capabilities"] == ["wasm"]
    assert (tmp_path / "executor" / "identity.key").stat().st_mode & 0o777 == 0o600


def test_peer_config_is_valid_node_config(tmp_path):
    from zerostate.node.config import NodeConfig

    peer_roles = roles(3)
    peer_ids = {role: make_identity(tmp_path / role.service) for role in peer_roles}
    plan = NetworkPlan(
        peers=3, data_dir=tmp_path, is_data_dir_explicit=False, run_dir=tmp_path
    )
    peer_spec(plan, DemoPorts(), peer_roles[0], peer_ids)

    config = NodeConfig.load(tmp_path / "requester" / "config.json")

    assert config.service_name == "requester"
    assert config.die_with_parent


def test_preloaded_modules_exist():
    """The fork server ignores import errors, so a stale name would go unnoticed."""
    names = [name for names in LAZY_IMPORTS.values() for name in names]

    assert [name for name in names if find_spec(name) is None] == []


@contextmanager
def taken_port():
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen(1)
        yield holder.getsockname()[1]


def free_ports():
    """Return ports below 32768, which the system gives to no other socket by itself.

    Each test process has its own four.
    """
    first = 20_000 + 4 * (os.getpid() % 3_000)
    return choose_ports(DemoPorts(*range(first, first + 4)))


def test_free_ports_are_unchanged():
    preferred = free_ports()

    assert choose_ports(preferred) == preferred


def test_only_port_in_use_is_replaced():
    with taken_port() as taken:
        preferred = replace(free_ports(), otlp_http=taken)

        chosen = choose_ports(preferred)

    assert chosen.otlp_http != taken
    assert replace(chosen, otlp_http=taken) == preferred


def test_required_port_is_used_even_if_another_listener_prefers_it():
    preferred = free_ports()

    chosen = choose_ports(preferred, {"ui": preferred.otlp_http})

    assert chosen.ui == preferred.otlp_http != chosen.otlp_http


def test_required_port_in_use_is_reported_with_its_option():
    with (
        taken_port() as taken,
        pytest.raises(PortInUseError, match=f"--otlp-http: .*:{taken}: .* in use"),
    ):
        choose_ports(free_ports(), {"otlp_http": taken})


def test_replacement_ports_are_distinct():
    with taken_port() as taken:
        chosen = choose_ports(
            DemoPorts(otlp_http=taken, otlp_grpc=taken, ui=taken, chain=taken)
        )

    assert len({*astuple(chosen), taken}) == 5


def test_chosen_ports_are_released():
    chosen = free_ports()

    assert choose_ports(chosen) == chosen


def test_default_ports_are_standard():
    assert astuple(DemoPorts()) == (4318, 4317, 16686, 8545)
