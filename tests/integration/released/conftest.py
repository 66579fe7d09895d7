import pytest

from kit.released import RELEASES, Released


@pytest.fixture(params=RELEASES, ids=lambda release: release.name, scope="module")
def release(request):
    return request.param


@pytest.fixture
def released(release, tmp_path):
    return Released(release, tmp_path)
