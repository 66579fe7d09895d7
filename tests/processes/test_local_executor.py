"""A node that runs its own tasks, without any other peer."""

import json

from kit.node.job_network import WORD_COUNT, outputs, write_inputs
from kit.processes.nodes import RUN, end, ready_line, running, zerostate
from zerostate.evidence.identity import Identity
from zerostate.node.storage.data_dir import lock_data_dir


def test_group_member_runs_its_job_locally_and_pays_nothing(tmp_path):
    config = {
        "service_name": "alice",
        "data_dir": "a",
        "group": Identity.generate().peer_id,
        "export_spans": False,
        "collect_spans": False,
        "local_workers": 2,
    }
    (tmp_path / "a.json").write_text(json.dumps(config))
    expected = write_inputs(tmp_path, 3)
    job = "task", "map", WORD_COUNT, "in", "--output-dir", "out"
    with running(*RUN, "a.json", "--json", cwd=tmp_path) as node:
        ready_line(node)
        code, output, errors = zerostate(*job, "--node", "a", cwd=tmp_path)

        assert code == 0, errors
        assert outputs(tmp_path) == expected
        assert "total cost 0\n" in output
        assert "3  alice-local (" in output
        assert end(node)[0] == 0

    with lock_data_dir(tmp_path / "a" / "local"):  # raises if the child still runs
        pass
