"""The seed of a task's random bytes, and its version."""

import hashlib
from pathlib import Path

from zerostate.node.submission import manifest_of
from zerostate.node.task.bids import Bid, BidTerms

INPUT_SHA256 = bytes(32)


def manifest(**fields):
    return manifest_of(fields, b"module", path=Path("task"))


def test_seed_depends_on_arguments_and_environment_but_not_on_limits():
    variants = ({}, {"args": ["1"]}, {"args": ["2"]}, {"env": {"N": "1"}})
    seeds = [manifest(**fields).seed(INPUT_SHA256) for fields in variants]

    assert len(set(seeds)) == len(variants)
    assert manifest(args=["1"], limits={"fuel": 5}).seed(INPUT_SHA256) == seeds[1]


def test_seed_of_version_1_depends_only_on_the_module_and_the_input():
    old = manifest(args=["1"], seed_version=1)

    assert b"seed_version" not in old.canonical_bytes()
    hashes = hashlib.sha256(b"module").digest() + INPUT_SHA256
    assert old.seed(INPUT_SHA256) == hashlib.sha256(hashes).digest()


def test_executor_without_the_seed_capability_is_outdated_unless_its_list_is_full():
    full = ("wasm", *(f"other-{number}" for number in range(15)))
    lists = ("wasm",), ("wasm", "seed-2"), full, ("gpu",)

    bids = [Bid("peer", BidTerms(0, 0, 0), each) for each in lists]

    assert [bid.is_outdated for bid in bids] == [True, False, False, False]
