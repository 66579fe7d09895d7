"""Tests of the name in a peer's own spans."""

from zerostate.evidence.identity import Identity
from zerostate.node.app import _telemetry_config
from zerostate.node.config import NodeConfig
from zerostate.node.group.roster import ROSTER_NAME, Roster


def test_member_keeps_a_service_name_that_differs_from_the_roster(tmp_path):
    owner, member = Identity.generate().peer_id, Identity.generate()
    roster = Roster(owner=owner, members={member.peer_id: "laptop"})
    (tmp_path / ROSTER_NAME).write_text(roster.model_dump_json())
    config = NodeConfig(service_name="worker", data_dir=tmp_path, group=owner)

    assert _telemetry_config(config, member).service_name == "worker"
