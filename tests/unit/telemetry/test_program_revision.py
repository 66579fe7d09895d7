"""The detection of the Git revision, from files as Git writes them."""

from pathlib import Path

import pytest

from zerostate.telemetry.program.revision import revision_attributes

HASH, OTHER = "1a" * 20, "2b" * 20
REVISION = {"vcs.ref.head.revision": HASH}
BRANCH = REVISION | {"vcs.ref.head.name": "fix/cart"}
URL = {"vcs.repository.url.full": "https://git.example/shop"}
HEAD = {".git/HEAD": "ref: refs/heads/fix/cart"}
LOOSE = {".git/refs/heads/fix/cart": HASH}
PACKED = f"# pack-refs\n{OTHER} refs/heads/fix/cart-2\n{HASH} refs/heads/fix/cart"
FORK = '[remote "fork"]\n\turl = git@git.example:fork.git\n'
ORIGIN = '[remote "origin"]\n\tpushurl = x\n\turl = https://t0ken@git.example/shop.git'


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (HEAD | LOOSE, BRANCH),
        (HEAD | {".git/packed-refs": PACKED}, BRANCH),
        (HEAD | LOOSE | {".git/packed-refs": f"{OTHER} refs/heads/fix/cart"}, BRANCH),
        ({".git/HEAD": HASH, ".git/config": FORK + ORIGIN}, REVISION | URL),
        (
            {".git/HEAD": HASH, ".git/config": ORIGIN.replace("origin", "only")},
            REVISION | URL,
        ),
        (
            {
                "app/.git": "gitdir: ../.git/worktrees/app",
                ".git/worktrees/app/HEAD": "ref: refs/heads/fix/cart",
                ".git/worktrees/app/commondir": "../..",
                ".git/HEAD": OTHER,
                ".git/config": ORIGIN,
                **LOOSE,
            },
            BRANCH | URL,
        ),
        (HEAD | {".git/packed-refs": f"{OTHER} refs/heads/main"}, {}),
        ({"app/.git": "gitdir: /\0", ".git/HEAD": HASH}, {}),
        ({".git/HEAD": "nonsense"}, {}),
    ],
    ids=[
        *("branch", "packed", "stale pack", "detached", "one remote", "worktree"),
        *("no commit", "broken link", "corrupt"),
    ],
)
def test_revision_is_read_from_the_repository_of_the_script(tmp_path, files, expected):
    write(tmp_path, files)
    assert revision_attributes(str(tmp_path / "app" / "job.py")) == expected


@pytest.mark.parametrize(
    "script", ["-m", "", "../pyenv/bin/gunicorn", "../pyenv/site-packages/a/b.py"]
)
def test_installed_program_has_the_revision_of_the_working_directory(
    tmp_path, monkeypatch, script
):
    write(tmp_path, {"pyenv/.git/HEAD": OTHER, "shop/.git/HEAD": HASH})
    monkeypatch.chdir(tmp_path / "shop")
    assert revision_attributes(script) == REVISION


def test_unreadable_repository_has_no_revision(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise PermissionError

    write(tmp_path, HEAD | LOOSE)
    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", refuse)  # permissions do not apply to root
        assert revision_attributes(str(tmp_path / "job.py")) == {}
