"""Kernel mapping flags of a task's linear memory."""

from pathlib import Path

import pytest
from wasmtime import Config, Engine, Instance, Module, Store

from zerostate.execution._wasmtime.memory import MemoryCreator, MemoryLedger


def flags_at(address):
    """Return the flags of this process's mapping that starts at `address`."""
    is_match = False
    for line in Path("/proc/self/smaps").read_text().splitlines():
        first = line.split()[0]
        if "-" in first:
            is_match = int(first.partition("-")[0], 16) == address
        elif is_match and first == "VmFlags:":
            return line.split()[1:]
    raise AssertionError(f"no mapping starts at {address:#x}")


@pytest.mark.skipif(
    not Path("/sys/kernel/mm/transparent_hugepage").exists(),
    reason="this kernel has no transparent huge pages",
)
def test_linear_memory_requests_huge_pages():
    config, memories = Config(), MemoryCreator()
    memories.install(config)
    engine, ledger = Engine(config), MemoryLedger(limit_bytes=1 << 20)
    memories.charge(ledger)
    store = Store(engine)
    Instance(store, Module(engine, '(module (memory (export "memory") 1))'), [])

    assert "hg" in flags_at(ledger.address)
    store.close()
