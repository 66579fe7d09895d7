"""A current node resumes a release's private group and its job."""

import json
import re

import pytest

from kit.node.task_world import TASKS
from kit.processes.nodes import ready_line, running, zerostate
from kit.released import RELEASES
from zerostate.node.group.roster import Roster

pytestmark = pytest.mark.e2e


@pytest.fixture(
    params=[path for path in RELEASES if (path / "owner").exists()],
    ids=lambda release: release.name,
)
def release(request):
    return request.param


def test_member_loads_its_roster(released):
    members = released.facts["group"]["members"]

    roster = Roster.load(released.directory / "member/group.json", members["owner"])

    assert members["member"] in roster.members


def test_owner_lists_members_and_resumes_job_without_new_tasks(released, monkeypatch):
    directory, facts = released.directory, released.facts["group"]
    config = directory / "owner/node.toml"
    # The recorded paths and ports belong to the process that wrote the data.
    text = re.sub(
        r"(?m)^(data_dir|listen|announce|otlp_endpoint) .*", "", config.read_text()
    )
    config.write_text(f'data_dir = "{config.parent}"\nlisten = []\n{text}')

    def run(*words):
        code, output, errors = zerostate(
            *words,
            "--node",
            "owner",
            "--json",
            cwd=directory,
            OTEL_TRACES_EXPORTER="none",
        )
        assert code == 0, errors
        return json.loads(output)

    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "none")
    with running("node", "run", "--node", "owner", "--json", cwd=directory) as owner:
        ready_line(owner)
        members = run("node", "members")["members"]
        module = TASKS / "word_count.wasm"
        job = run("task", "map", module, "job/inputs", "--output-dir", "job/outputs")

    assert {each["name"]: each["peer_id"] for each in members} == facts["members"]
    assert (job["job_id"], job["completed_earlier"]) == (facts["job"]["job_id"], 2)
    assert job["executors"] == {}
