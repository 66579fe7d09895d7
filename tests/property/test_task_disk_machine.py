"""State machine test: `Disk` keeps files intact as they are resized and removed."""

import ctypes

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
)

from zerostate.execution._wasmtime.disk import (
    PAGE_BYTES,
    Disk,
    DiskPlan,
    OutputFullError,
)

INPUT = bytes(range(100))
LIMIT_BYTES = 100_000
SIZES = st.integers(0, LIMIT_BYTES // 2) | st.integers(0, LIMIT_BYTES + 1000)


class TaskDisk(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        plan = DiskPlan(["test"], [], input_bytes=len(INPUT), output_bytes=LIMIT_BYTES)
        self.memory = ctypes.create_string_buffer(plan.pages * PAGE_BYTES)
        address = ctypes.addressof(self.memory)
        self.disk = Disk(plan, address=address, data=INPUT, seed=b"")
        self.contents = {}
        self.is_input = {}

    def written_bytes(self):
        return sum(
            len(content)
            for file, content in self.contents.items()
            if not self.is_input[file]
        )

    @rule(start=st.integers(0, 50), size=st.integers(0, 50))
    def adds_input(self, start, size):
        self.track(self.disk.add_input(start, size), INPUT[start : start + size])

    @rule()
    def adds(self):
        self.track(self.disk.add(), b"", is_input=False)

    def track(self, file, content, *, is_input=True):
        assert file not in self.contents
        self.contents[file] = content
        self.is_input[file] = is_input

    @precondition(lambda self: self.contents)
    @rule(data=st.data(), size=SIZES, byte=st.binary(min_size=1, max_size=1))
    def resizes_and_fills(self, data, size, byte):
        file = data.draw(st.sampled_from(sorted(self.contents)))
        old = self.contents[file]
        others = self.written_bytes() - (0 if self.is_input[file] else len(old))
        if others + size > LIMIT_BYTES:
            with pytest.raises(OutputFullError):
                self.disk.resize(file, size)
            return
        self.disk.resize(file, size)
        assert self.disk.content(file) == old[:size] + bytes(size - len(old[:size]))
        self.disk.content(file)[:] = byte * size
        self.contents[file], self.is_input[file] = byte * size, False

    @rule(share=st.integers(1, 3))
    def forces_compaction(self, share):
        size = (LIMIT_BYTES - self.written_bytes()) // share
        for _ in range(6 * share):
            file = self.disk.add()
            self.disk.resize(file, size)
            self.disk.remove(file)

    @precondition(lambda self: self.contents)
    @rule(data=st.data())
    def removes(self, data):
        file = data.draw(st.sampled_from(sorted(self.contents)))
        self.disk.remove(file)
        del self.contents[file]

    @invariant()
    def contents_match_model(self):
        for file, content in self.contents.items():
            assert self.disk.content(file) == content
            assert self.disk.is_written(file) is not self.is_input[file]
        assert self.disk.written_bytes == self.written_bytes()


TestTaskDisk = TaskDisk.TestCase
