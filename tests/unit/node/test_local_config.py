"""The settings of the local executor."""

from zerostate.evidence.identity import Identity
from zerostate.node.config import NodeConfig
from zerostate.node.local_executor import local_config


def test_local_executor_serves_only_its_node_and_witnesses_nothing(tmp_path):
    requester = Identity.generate().peer_id
    config = NodeConfig(
        service_name="a" * 128,
        data_dir=tmp_path,
        listen=("/ip4/0.0.0.0/tcp/4101",),
        capabilities=("witness",),
        local_workers=3,
    )

    local = local_config(config, requester)

    assert local.listen == ("/ip4/127.0.0.1/tcp/0",)
    assert local.allow == (requester,)
    assert local.capabilities == ("wasm",)
    assert (local.workers, local.local_workers) == (3, 0)


def test_local_executor_inherits_priority_and_limits(tmp_path):
    settings = {
        "worker_nice": 19,
        "compile_timeout_s": 300,
        "max_task_memory_bytes": 64 << 20,
    }
    config = NodeConfig(
        service_name="a", data_dir=tmp_path, local_workers=1, **settings
    )

    local = local_config(config, Identity.generate().peer_id)

    assert local.model_dump(include=set(settings)) == settings
