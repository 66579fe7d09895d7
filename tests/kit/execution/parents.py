"""Parent process lookup through /proc."""

import re
from pathlib import Path


def parent_of(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    (parent_pid,) = re.findall(r"^PPid:\t(\d+)", status, re.MULTILINE)
    return int(parent_pid)
