"""Consistency of the systemd, Docker, Kubernetes and Prometheus files with the code."""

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
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES

DEPLOYMENTS = ROOT / "deployments"
CONFIG = StackConfig(data_dir=ROOT)
PORTS = {CONFIG.otlp_grpc_port, CONFIG.otlp_http_port, CONFIG.ui_port}
UNIT = (DEPLOYMENTS / "zerostate.service").read_text()
DOCKERFILE = (DEPLOYMENTS / "Dockerfile").read_text()


def load(name: str) -> Any:
    return yaml.safe_load((DEPLOYMENTS / name).read_text())


def service(name: str) -> dict[str, Any]:
    spec: dict[str, Any] = load(name)["services"]["zerostate"]
    return spec


def test_service_files_use_valid_options_and_variables() -> None:
    [container] = pod_containers()
    commands = [
        *re.findall(r"^ExecStart=\S+/(zerostate .*)$", UNIT, re.MULTILINE),
        *(
            shlex.join(["zerostate", *words])
            for words in (
                load("zerostate.yml")["services"]["peers"]["command"],
                container["args"],
            )
        ),
    ]
    assert len(commands) == 3
    for command in commands:
        check(command)
    assert set(service("zerostate.yml")["environment"]) <= KNOWN_VARIABLES
    assert set(re.findall(r"ZEROSTATE_\w+", UNIT + DOCKERFILE)) <= KNOWN_VARIABLES


def test_image_tag_matches_project_version() -> None:
    project = (ROOT / "pyproject.toml").read_text()
    version = re.search(r'^version = "(\d+\.\d+\.\d+)', project, re.MULTILINE)
    assert version
    [image] = load("kubernetes/kustomization.yaml")["images"]
    assert image["newTag"] == version[1]
    for spec in load("zerostate.yml")["services"].values():
        assert spec["image"] == f"zerostate:{version[1]}"


def test_build_context_includes_required_files() -> None:
    lines = (DEPLOYMENTS / "Dockerfile.dockerignore").read_text().splitlines()
    included = {line[1:] for line in lines if line.startswith("!")}
    committed = {path.relative_to(ROOT).as_posix() for path in committed_files()} | {
        "src"
    }

    assert included <= committed
    assert {"pyproject.toml", "setup.py", "src", "README.md", "LICENSE"} <= included
    assert set(re.findall(r"^COPY (\w\S+)", DOCKERFILE, re.MULTILINE)) < included


def test_image_and_manifests_agree_on_user_and_data_directory() -> None:
    [user] = set(re.findall(r"^USER (\d+):", DOCKERFILE, re.MULTILINE))
    [data] = re.findall(r"^VOLUME (\S+)", DOCKERFILE, re.MULTILINE)
    [container] = pod_containers()
    security = load_all("kubernetes/zerostate.yaml")["StatefulSet"]["spec"]["template"]

    assert f"XDG_DATA_HOME={data} " in DOCKERFILE
    assert service("zerostate.yml")["volumes"] == [f"zerostate-data:{data}"]
    assert container["volumeMounts"] == [{"name": "data", "mountPath": data}]
    assert security["spec"]["securityContext"]["runAsUser"] == int(user)


def test_image_targets_are_unprivileged_and_default_to_full() -> None:
    stages = dict(
        re.findall(r"^FROM runtime AS (\w+)\n((?:.+\n)+)", DOCKERFILE, re.MULTILINE)
    )

    assert list(stages) == ["stack", "full"]
    assert DOCKERFILE.endswith(stages["full"])
    assert all(stage.endswith("USER 10001:10001\n") for stage in stages.values())


def test_image_exposes_default_ports_with_tokens() -> None:
    [exposed] = re.findall(r"^EXPOSE (.*)", DOCKERFILE, re.MULTILINE)

    assert set(map(int, exposed.split())) == PORTS
    assert "ZEROSTATE_HOST=auto" in DOCKERFILE
    assert "ZEROSTATE_OPEN" not in DOCKERFILE


def load_all(name: str) -> dict[str, Any]:
    documents = yaml.safe_load_all((DEPLOYMENTS / name).read_text())
    return {document["kind"]: document for document in documents}


def pod_containers() -> list[dict[str, Any]]:
    manifests = load_all("kubernetes/zerostate.yaml")
    containers: list[dict[str, Any]]
    containers = manifests["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    return containers


def test_kubernetes_ports_match_stack_defaults() -> None:
    [container] = pod_containers()
    service_ports = load_all("kubernetes/zerostate.yaml")["Service"]["spec"]["ports"]

    assert {port["port"] for port in service_ports} == PORTS
    assert {port["containerPort"] for port in container["ports"]} == PORTS
    probe = container["readinessProbe"]["httpGet"]
    assert probe == {"path": "/readyz", "port": CONFIG.otlp_http_port}


def test_systemd_stop_timeout_exceeds_drain_deadline() -> None:
    assert "TimeoutStopSec" not in UNIT  # the default is 90 s
    assert DRAIN_DEADLINE_S < 90
    assert "Type=notify" in UNIT


def test_prometheus_config_is_valid_and_scrapes_collector(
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
    span_metrics_port = collector["exporters"]["prometheus"]["endpoint"].rpartition(
        ":"
    )[2]
    [scraped] = load("prometheus.yml")["scrape_configs"]

    assert scraped["static_configs"][0]["targets"] == [
        f"otel-collector:{port}",
        f"otel-collector:{span_metrics_port}",
    ]
