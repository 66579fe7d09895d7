"""``zerostate node ban`` against running nodes, including a restart."""

import json

import pytest

from kit.processes.nodes import (
    RUN,
    WAIT_S,
    end,
    poll_peers_until,
    ready_line,
    running,
    zerostate,
)

pytestmark = pytest.mark.e2e


def write_config(directory, name, **settings):
    path = directory / f"{name}.json"
    defaults = {
        "service_name": name,
        "data_dir": f"{name}-data",
        "ops_listen": "127.0.0.1:0",
        "tracing": False,
    }
    path.write_text(json.dumps(defaults | settings))
    return path.name


def node(*args, cwd):
    """Run ``zerostate node``; return exit code, output and errors."""
    return zerostate("node", *args, "--node", "alice-data", cwd=cwd)


def is_disconnected(peers):
    return peers["connected"] == 0


def is_connected(peers):
    return peers["connected"] == 1


def has_rejected_banned_peer(peers):
    return (
        is_disconnected(peers)
        and peers["counters"].get("connections.refused.banned", 0) > 0
    )


def test_ban_persists_across_restart_until_lifted(tmp_path):
    alice = write_config(tmp_path, "alice")
    with running(*RUN, alice, "--json", cwd=tmp_path) as first:
        alice_ready = ready_line(first)
        (address,) = alice_ready["addresses"]
        listen = address.split("/p2p/")[0]
        bob = write_config(
            tmp_path, "bob", bootstrap=[address], p2p={"redial_cap_s": 0.5}
        )
        with running(*RUN, bob, "--json", cwd=tmp_path) as second:
            bob_id = ready_line(second)["peer_id"]
            poll_peers_until(alice_ready["ops"], is_connected)
            code, listed, _ = node("peers", cwd=tmp_path)
            assert code == 0
            assert bob_id in listed
            assert "BANNED" not in listed

            code, output, errors = node("ban", bob_id, "--for", "3600", cwd=tmp_path)
            assert (code, errors) == (0, "")
            assert output.startswith(f"banned {bob_id}; expires in ")
            poll_peers_until(alice_ready["ops"], has_rejected_banned_peer)
            assert end(first)[0] == 0

            again = write_config(tmp_path, "alice", listen=[listen])
            with running(*RUN, again, "--json", cwd=tmp_path) as third:
                url = ready_line(third)["ops"]
                poll_peers_until(url, has_rejected_banned_peer)
                _, listed, _ = node("peers", cwd=tmp_path)
                assert listed.startswith("No connected peers.\n\nBANNED")

                assert node("unban", bob_id, cwd=tmp_path) == (
                    0,
                    f"unbanned {bob_id}\n",
                    "",
                )
                poll_peers_until(url, is_connected)
                assert end(third)[0] == 0


def test_ban_of_invalid_or_own_peer_id_exits_2(tmp_path):
    with running(
        *RUN, write_config(tmp_path, "alice"), "--json", cwd=tmp_path
    ) as alice:
        own_id = ready_line(alice)["peer_id"]
        for peer_id, message in (("bob", "peer_id: "), (own_id, "cannot ban itself")):
            code, output, errors = node("ban", peer_id, "--json", cwd=tmp_path)
            assert code == 2
            assert json.loads(output)["error"]["code"] == "invalid_query"
            assert message in errors
        assert end(alice)[0] == 0


def test_corrupt_ban_list_prevents_startup(tmp_path):
    (tmp_path / "alice-data").mkdir()
    (tmp_path / "alice-data" / "bans.json").write_text("{")
    with running(
        *RUN, write_config(tmp_path, "alice"), "--json", cwd=tmp_path
    ) as alice:
        output, errors = alice.communicate(timeout=WAIT_S)

    assert alice.returncode == 3
    assert json.loads(output)["error"]["code"] == "store_corrupt"
    assert "bans.json: invalid ban list" in errors
