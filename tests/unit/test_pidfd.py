import os
import select

import pytest

from zerostate._base.pidfd import pidfd_open


def test_pidfd_open_works_on_builds_without_the_os_function(monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)

    with os.fdopen(pidfd_open(os.getpid()), "rb", buffering=0) as process:
        assert select.select([process], [], [], 0)[0] == []
    with pytest.raises(ProcessLookupError):
        pidfd_open(2**30)
