"""The service names and roles that ``zerostate run`` derives from a command line."""

import pytest

from zerostate.telemetry.program.command_line import describe_program, service_name

NAMED = '[project]\nname = "orders"'


@pytest.mark.parametrize(
    ("command", "pyproject", "expected"),
    [
        ("manage.py runserver", None, "shop"),
        ("manage.py migrate", NAMED, "orders"),
        ("src/main.py", None, "shop"),
        ("src/main.py", '[tool.poetry]\nname = "orders"', "orders"),
        ("/bin/gunicorn config.wsgi", "not toml", "shop"),
        ("/bin/gunicorn billing.wsgi", NAMED, "billing"),
        ("/bin/uvicorn main:app", NAMED, "orders"),
        ("/bin/celery -A billing worker", NAMED, "billing"),
        ("report.py", NAMED, "report"),
    ],
)
def test_service_name_is_the_projects_if_the_programs_is_generic(
    command, pyproject, expected, tmp_path, monkeypatch
):
    project = tmp_path / "shop"
    (project / ".git").mkdir(parents=True)
    if pyproject:
        (project / "pyproject.toml").write_text(pyproject)
    monkeypatch.chdir(project)
    words = command.split()

    assert service_name(describe_program(["python", *words]), words[0]) == expected


def test_describe_program_recognises_the_processes_of_joblib():
    package = "joblib.externals.loky.backend"
    tracker = f"from {package}.resource_tracker import main; main(5)"

    assert describe_program(["python", "-m", f"{package}.popen_loky_posix"]).is_worker
    assert describe_program(["python", "-c", tracker]).is_internal


def test_describe_program_recognises_uwsgi(monkeypatch):
    assert describe_program(["python", "/bin/uwsgi", "--ini", "shop.ini"]).is_server
    assert not describe_program([]).is_server

    monkeypatch.setenv("UWSGI_RELOADS", "0")

    assert describe_program([]).is_server
    assert not describe_program(["python", "job.py"]).is_server
