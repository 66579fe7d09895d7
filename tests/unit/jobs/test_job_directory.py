"""Input labels and the output directory of ``task map``."""

import pytest

from zerostate.errors import ConfigError, InputFileError
from zerostate.jobs.job_directory import label_inputs, open_job_directory


@pytest.fixture
def root(tmp_path):
    for name in ("a/x.csv", "a/.hidden", "a/out/x.csv", "b/x.csv", "b/c/y z.csv"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    return tmp_path


@pytest.mark.parametrize(
    ("paths", "labels"),
    [
        (["a/x.csv", "b/../a/x.csv"], ["x.csv"]),
        (["a/x.csv", "b/x.csv"], ["a/x.csv", "b/x.csv"]),
        (["a"], ["x.csv"]),
        (["b"], ["c/y z.csv", "x.csv"]),
    ],
)
def test_inputs_are_labelled_relative_to_their_common_directory(root, paths, labels):
    assert list(label_inputs([root / p for p in paths], root / "a/out")) == labels


@pytest.mark.parametrize("path", ["missing", "a/out/x.csv", "/dev/null"])
def test_unusable_input_is_rejected(root, path):
    with pytest.raises(InputFileError, match=path):
        label_inputs([root / path], root / "a/out")


def test_hidden_files_are_reported_unless_they_are_named(root):
    (root / "a/.out").mkdir()
    labels = label_inputs([root / "a"], root / "a/.out", hidden := [])
    assert (".hidden" in labels, hidden) == (False, [root / "a/.hidden"])

    labels = label_inputs([root / "a", *hidden], root / "a/.out", hidden := [])
    assert (".hidden" in labels, hidden) == (True, [])


def test_linked_directories_are_followed_once(root):
    links = {"a/data": "b", "a/up": ".", "a/self": "a", "b/back": "a", "b/c/loop": "b"}
    for link, target in {**links, "b/results": "a/out"}.items():
        (root / link).symlink_to(root / target)
    labels = label_inputs([root / "a"], root / "a/out")
    assert list(labels) == ["data/c/y z.csv", "data/x.csv", "x.csv"]


def test_broken_link_is_not_skipped(root):
    (root / "b/gone.csv").symlink_to("missing")
    with pytest.raises(InputFileError, match=r"gone\.csv: broken symbolic link"):
        label_inputs([root / "b"], root / "out")


def test_directory_with_unrelated_files_is_rejected(root):
    with pytest.raises(ConfigError, match="not empty"):
        open_job_directory(root, "program").__enter__()


def test_directory_is_locked_and_retains_its_job_id(tmp_path):
    with (
        open_job_directory(tmp_path, "program") as first,
        pytest.raises(ConfigError, match="another"),
    ):
        open_job_directory(tmp_path, "program").__enter__()
    with open_job_directory(tmp_path, "program") as second:
        assert second.job_id == first.job_id
