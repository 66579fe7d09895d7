"""The programs in examples/layers."""

import ast
import os
import re
import subprocess
import sys

import pytest
import yaml

from architecture.repository import ROOT
from kit.export.receiver import Receiver
from zerostate.stack.otlp import decode_protobuf

DIRECTORY = ROOT / "examples" / "layers"
OUTPUTS = {
    "connect_to_peer.py": r"connected to 12D3\w+\n",
    "create_guild.py": r"guild-\w+ has 2 members\n",
    "execute_module.py": r"1 3 14\n",
    "open_channel.py": r"opened channel 0x\w{64}\n",
}


@pytest.mark.parametrize("path", sorted(DIRECTORY.glob("*.py")), ids=lambda p: p.name)
def test_example_imports_only_documented_modules(path):
    references = yaml.safe_load((ROOT / "tools/generators/references.yaml").read_text())
    documented = {name for group in references["modules"].values() for name in group}
    imported = {
        node.module
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module.startswith("zerostate")
    }

    assert path.name in OUTPUTS
    assert imported <= documented


@pytest.mark.slow
@pytest.mark.parametrize("name", OUTPUTS)
def test_example_exports_the_trace_in_its_docstring(name, tmp_path):
    path = DIRECTORY / name
    docstring = ast.get_docstring(ast.parse(path.read_text()), clean=False)
    expected = re.findall(r"^ {4,}(\S+)$", docstring, re.MULTILINE)

    with Receiver() as receiver:
        endpoint = f"http://127.0.0.1:{receiver.port}"
        result = subprocess.run(
            [sys.executable, path],
            env={**os.environ, "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
            timeout=90,
        )

    assert (result.returncode, result.stderr) == (0, "")
    assert re.fullmatch(OUTPUTS[name], result.stdout)
    spans = [
        span
        for request in receiver.requests
        if request.path == "/v1/traces"
        for group in decode_protobuf(request.payload).batch.resource_spans
        for scope in group.scope_spans
        for span in scope.spans
    ]
    (root,) = (span for span in spans if span.name == expected[0])
    traced = [span.name for span in spans if span.trace_id == root.trace_id]
    assert sorted(traced) == sorted(expected)
