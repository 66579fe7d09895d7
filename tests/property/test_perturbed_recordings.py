"""The invariants of incidents, on recordings of real programs.

`RECORDINGS` in the environment names other labels files than the committed one, as for `make accuracy`.
"""

import json
import os
import re
from functools import lru_cache
from pathlib import Path
from random import Random

import pytest

from kit.stack.incidents import causes
from kit.stack.perturbations import PERTURBATIONS, incidents_in, read_traces

_COMMITTED = Path(__file__).parents[1] / "data/accuracy/ihatemoney-7-labels.json"
_LABELS = [Path(each) for each in os.environ.get("RECORDINGS", "").split()] or [
    _COMMITTED
]
_SLACK_S = 20
_COMMITTED_FAULTS = 3
"""Each perturbation imports the recording again, so only its beginning is used."""


def _start_s(incident):
    return int(incident["startTimeUnixNano"]) / 1e9


@lru_cache(1)
def _original(path):
    """Return the traces of a recording, its faults, and the incidents that report them."""
    labels = json.loads(path.read_text())
    traces = read_traces(path.parent / name for name in labels["traces"])
    if path == _COMMITTED:
        end_ns = labels["incidents"][_COMMITTED_FAULTS]["earliest"] * 10**9
        traces = [each for each in traces if each[0]["startTimeUnixNano"] < end_ns]
        del labels["incidents"][_COMMITTED_FAULTS:]
    reports = [
        incident
        for incident in incidents_in(traces)
        for fault in labels["incidents"]
        if fault["start"] - _SLACK_S <= _start_s(incident) <= fault["end"]
        and re.search(fault["cause"], causes(incident)[0], re.IGNORECASE)
        and not incident["minor"]
    ]
    return traces, labels["incidents"], reports


@pytest.mark.timeout(600)
@pytest.mark.parametrize("perturb", PERTURBATIONS, ids=lambda each: each.__name__)
@pytest.mark.parametrize("path", _LABELS, ids=lambda each: each.stem)
def test_fault_keeps_its_start_cause_and_title(path, perturb):
    original, faults, reports = _original(path)
    traces = [list(map(dict, each)) for each in original]
    perturb(traces, faults, Random(1))
    assert reports
    assert traces != original

    found = incidents_in(traces)

    changed = [
        (round(_start_s(report)), report["title"])
        for report in reports
        if not any(
            abs(_start_s(each) - _start_s(report)) <= _SLACK_S
            and (causes(each)[0], each["title"]) == (causes(report)[0], report["title"])
            and not each["minor"]
            for each in found
        )
    ]
    listed = (f"{_start_s(e):.0f} {e['title']} (minor: {e['minor']})" for e in found)
    assert changed == [], "\n".join(listed)
