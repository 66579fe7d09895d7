"""pytest plugin that collects the tests of one area of the project: ``--area NAME``.

Every test file belongs to exactly one area. The files of other areas are not imported.
"""

from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import pytest

TESTS: Final = Path(__file__).parent.parent

PATTERNS: Final = {
    "library": """
        unit/telemetry/* unit/testing/* unit/semconv/* unit/_base/* unit/test_*
        unit/cli/test_run_* unit/examples/test_patterns.py
        property/test_carrier.py property/test_environment.py property/test_export_*
        property/test_log_lines_* property/test_plain_settings.py
        property/test_propagation_* property/test_recorder_* property/test_sampling_*
        property/test_sanitising.py property/test_trace_context_*
        integration/telemetry/* integration/test_running_spans.py
        integration/test_stack_samples.py
        e2e/test_run.py e2e/test_run_* interop/run/*
    """,
    "stack": """
        unit/stack/* unit/trace_analysis/* unit/cli/* unit/examples/* unit/accuracy/*
        property/* contract/* integration/* e2e/* interop/*
        processes/test_collector_* conformance/*
    """,
    "network": """
        unit/evidence/* unit/execution/* unit/guild/* unit/jobs/* unit/node/* unit/p2p/*
        unit/payment/* unit/verification/* unit/examples/test_programs.py
        unit/cli/demo/* unit/cli/node/* unit/cli/task/*
        unit/cli/test_map_* unit/cli/test_output.py
        property/test_bidding_* property/test_bundles.py property/test_channel_*
        property/test_clock_offset.py property/test_envelopes_* property/test_guild_*
        property/test_message_* property/test_payment_* property/test_receipt_*
        property/test_record_* property/test_reply_* property/test_sequence_gaps_*
        property/test_signature_* property/test_task_* property/test_two_party_*
        property/test_wasm_*
        contract/test_connection_* contract/test_dht_* contract/test_flooding_*
        contract/test_gossip_* contract/test_host_* contract/test_hostile_*
        contract/test_relay_* contract/test_replaced_connections.py
        integration/execution/* integration/node/* integration/p2p/*
        integration/payment/* integration/test_payment_* integration/test_task_*
        integration/cli/test_interpreter_* integration/cli/test_trace_verify*
        integration/released/test_mixed_versions.py
        integration/released/test_released_group.py
        integration/released/test_released_journal.py
        integration/released/test_released_peers.py
        integration/released/test_released_records.py
        integration/released/test_released_tower.py
        e2e/test_ban_* e2e/test_channel_* e2e/test_demo* e2e/test_doctor.py
        e2e/test_guide_groups.py
        e2e/test_guide_peers.py e2e/test_guild_* e2e/test_job* e2e/test_layer_*
        e2e/test_node_* e2e/test_real_networks.py e2e/test_registry_gate.py
        e2e/test_task_* e2e/test_unpaid_*
        interop/test_js_lock.py interop/test_js_peer.py interop/test_js_types.py
        processes/*
    """,
    # Documentation, packaging, architecture and the test runner.
    "project": """
        architecture/* integration/test_build_cache.py integration/test_workers.py
    """,
}
"""Paths of each area's files, relative to `TESTS`. The longest matching pattern wins."""


def area_of(file: Path) -> str | None:
    """Return the area of a test file, or None if no pattern matches it."""
    name = file.relative_to(TESTS).as_posix()
    matches = [
        (len(pattern), area)
        for area, patterns in PATTERNS.items()
        for pattern in patterns.split()
        if fnmatchcase(name, pattern)
    ]
    return max(matches)[1] if matches else None


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--area", choices=list(PATTERNS), help="collect only the tests of this area"
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    area = config.option.area
    if area is None or TESTS not in collection_path.parents:
        return None
    # Entering a directory would import its conftest.py.
    is_directory = collection_path.is_dir()
    files = collection_path.rglob("test_*.py") if is_directory else [collection_path]
    return None if any(area_of(file) == area for file in files) else True
