"""Files that run `zerostate up` as a service, and what Prometheus reads: they agree."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

import yaml

from architecture.commands import check
from architecture.repository import ROOT, committed_files
from kit.processes.requirements import require
from zerostate.stack.app.stack import DRAIN_DEADLINE_S
from zerostate.stack.config.settings import StackConfig
from zerostate.telemetry.known_variables import READ_HERE

DEPLOYMENTS = ROOT / "deployments"
CONFIG = StackConfig(data_dir=ROOT)
PORTS = {CONFIG.otlp_grpc_port, CONFIG.otlp_http_port, CONFIG.ui_port}
UNIT = (DEPLOYMENTS / "zerostate.service").read_text()
DOCKERFILE = (DEPLOYMENTS / "Dockerfile").read_text()


def load(name: str) -> Any:
    return yaml.safe_load((DEPLOYMENTS / name).read_text())


def service(name: str) -> dict[str, Any]:
    one: dict[str, Any] = load(name)["services"]["zerostate"]
    return one


def test_options_and_variables_are_those_of_the_command() -> None:
    [pod] = pods()
    commands = [
        *re.findall(r"^ExecStart=\S+/(zerostate .*)$", UNIT, re.MULTILINE),
        *(
            shlex.join(["zerostate", *words])
            for words in (
                load("zerostate.yml")["services"]["peers"]["command"],
                pod["args"],
            )
        ),
    ]
    assert len(commands) == 3
    for command in commands:
        check(command)
    assert set(service("zerostate.yml")["environment"]) <= READ_HERE
    assert set(re.findall(r"ZEROSTATE_\w+", UNIT + DOCKERFILE)) <= READ_HERE


def test_the_image_has_the_version_of_the_project() -> None:
    project = (ROOT / "pyproject.toml").read_text()
    version = re.search(r'^version = "(\d+\.\d+\.\d+)', project, re.MULTILINE)
    assert version
    [image] = load("kubernetes/kustomization.yaml")["images"]
    assert image["newTag"] == version[1]
    for spec in load("zerostate.yml")["services"].values():
        assert spec["image"] == f"zerostate:{version[1]}"


def test_the_image_is_built_from_files_that_it_is_given() -> None:
    lines = (DEPLOYMENTS / "Dockerfile.dockerignore").read_text().splitlines()
    given = {line[1:] for line in lines if line.startswith("!")}
    committed = {path.relative_to(ROOT).parts[0] for path in committed_files()}

    assert given <= committed
    assert {"pyproject.toml", "setup.py", "src", "README.md", "LICENSE"} <= given
    assert set(re.findall(r"^COPY (requirements\S+)", DOCKERFILE, re.MULTILINE)) < given


def test_the_image_and_what_runs_it_agree_on_user_and_data() -> None:
    [user] = re.findall(r"^USER (\d+):", DOCKERFILE, re.MULTILINE)
    [data] = re.findall(r"^VOLUME (\S+)", DOCKERFILE, re.MULTILINE)
    [pod] = pods()
    security = load_all("kubernetes/zerostate.yaml")["StatefulSet"]["spec"]["template"]

    assert f"XDG_DATA_HOME={data} " in DOCKERFILE
    assert service("zerostate.yml")["volumes"] == [f"zerostate-data:{data}"]
    assert pod["volumeMounts"] == [{"name": "data", "mountPath": data}]
    assert security["spec"]["securityContext"]["runAsUser"] == int(user)


def load_all(name: str) -> dict[str, Any]:
    documents = yaml.safe_load_all((DEPLOYMENTS / name).read_text())
    return {one["kind"]: one for one in documents}


def pods() -> list[dict[str, Any]]:
    parts = load_all("kubernetes/zerostate.yaml")
    containers: list[dict[str, Any]]
    containers = parts["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    return containers


def test_kubernetes_reaches_the_ports_that_the_stack_has() -> None:
    [pod] = pods()
    offered = load_all("kubernetes/zerostate.yaml")["Service"]["spec"]["ports"]

    assert {one["port"] for one in offered} == PORTS
    assert {one["containerPort"] for one in pod["ports"]} == PORTS
    probe = pod["readinessProbe"]["httpGet"]
    assert probe == {"path": "/readyz", "port": CONFIG.otlp_http_port}


def test_systemd_waits_for_the_stack_longer_than_it_takes_to_end() -> None:
    assert "TimeoutStopSec" not in UNIT  # systemd's own is 90 s
    assert DRAIN_DEADLINE_S < 90
    assert "Type=notify" in UNIT


def test_prometheus_reads_what_the_collector_offers_and_takes_the_rules(
    tmp_path: Path,
) -> None:
    for name in ("prometheus.yml", "rules.yml"):
        shutil.copy(DEPLOYMENTS / name, tmp_path)
    subprocess.run(
        [require("promtool"), "check", "config", tmp_path / "prometheus.yml"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    collector = load("otel-collector-config.yaml")
    reader = collector["service"]["telemetry"]["metrics"]["readers"][0]["pull"]
    port = reader["exporter"]["prometheus"]["port"]
    own = collector["exporters"]["prometheus"]["endpoint"].rpartition(":")[2]
    [scraped] = load("prometheus.yml")["scrape_configs"]

    assert scraped["static_configs"][0]["targets"] == [
        f"otel-collector:{port}",
        f"otel-collector:{own}",
    ]
