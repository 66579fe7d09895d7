"""What the demo starts: peers, their settings, and ports."""

import json
import socket
from contextlib import contextmanager
from dataclasses import astuple, replace
from importlib.util import find_spec

import pytest

from zerostate.cli.demo.network import LOADED_LATER
from zerostate.cli.demo.plan import (
    MAX_PEERS,
    DemoPorts,
    NetworkPlan,
    choose_ports,
    make_identity,
    peer_spec,
    roles,
)


def test_three_peers_are_a_requester_an_executor_and_a_member():
    cast = roles(3)

    assert [role.service for role in cast] == ["requester", "executor", "member"]
    assert [role.capabilities for role in cast] == [(), ("wasm",), ("witness",)]


@pytest.mark.parametrize("peers", [4, MAX_PEERS])
def test_further_peers_are_numbered_members(peers):
    cast = roles(peers)

    assert len({role.service for role in cast}) == peers
    assert cast[3].service == "member-2"
    assert {role.role for role in cast[2:]} == {"member"}


def test_each_peers_config_names_the_others_and_the_stack(tmp_path):
    cast = roles(3)
    peer_ids = {role: make_identity(tmp_path / role.service) for role in cast}
    plan = NetworkPlan(
        peers=3, data_dir=tmp_path, is_data_dir_explicit=False, run_dir=tmp_path
    )

    spec = peer_spec(plan, DemoPorts(otlp_http=1), cast[1], peer_ids)

    config = json.loads((tmp_path / "executor" / "config.json").read_text())
    assert spec.arguments == ("--config", str(tmp_path / "executor" / "config.json"))
    assert config["known"] == [peer_ids[cast[0]], peer_ids[cast[2]]]
    assert config["otlp_endpoint"] == "http://127.0.0.1:1"
    assert config["capabilities"] == ["wasm"]
    assert (tmp_path / "executor" / "identity.key").stat().st_mode & 0o777 == 0o600


def test_the_node_takes_the_config(tmp_path):
    from zerostate.node.config import NodeConfig

    cast = roles(3)
    peer_ids = {role: make_identity(tmp_path / role.service) for role in cast}
    plan = NetworkPlan(
        peers=3, data_dir=tmp_path, is_data_dir_explicit=False, run_dir=tmp_path
    )
    peer_spec(plan, DemoPorts(), cast[0], peer_ids)

    config = NodeConfig.load(tmp_path / "requester" / "config.json")

    assert config.service_name == "requester"
    assert config.die_with_parent


def test_what_programs_load_later_is_there():
    """A process that found nothing loaded would load it by itself, and nobody notice."""
    names = [name for names in LOADED_LATER.values() for name in names]

    assert [name for name in names if find_spec(name) is None] == []


@contextmanager
def taken_port():
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen(1)
        yield holder.getsockname()[1]


def free_ports():
    # Chosen together: one after the other, the machine might give one of them twice.
    return choose_ports(DemoPorts(otlp_http=0, otlp_grpc=0, ui=0, chain=0))


def test_free_ports_are_kept():
    wanted = free_ports()

    assert choose_ports(wanted) == wanted


def test_a_taken_port_is_replaced_and_only_that_one():
    with taken_port() as taken:
        wanted = replace(free_ports(), otlp_http=taken)

        chosen = choose_ports(wanted)

    assert chosen.otlp_http != taken
    assert replace(chosen, otlp_http=taken) == wanted


def test_no_port_is_given_twice():
    with taken_port() as taken:
        chosen = choose_ports(
            DemoPorts(otlp_http=taken, otlp_grpc=taken, ui=taken, chain=taken)
        )

    assert len({*astuple(chosen), taken}) == 5


def test_the_chosen_ports_are_left_free():
    chosen = choose_ports(DemoPorts(otlp_http=0, otlp_grpc=0, ui=0, chain=0))

    assert choose_ports(chosen) == chosen


def test_the_defaults_are_the_ones_that_people_expect():
    assert astuple(DemoPorts()) == (4318, 4317, 16686, 8545)
