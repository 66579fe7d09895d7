"""The seed of a task's random bytes, and its version among executors of several releases."""

import hashlib
from fractions import Fraction
from pathlib import Path

from zerostate.node.submission import manifest_of
from zerostate.node.task.bids import Bid, BidTerms, agreed, choose, with_seed_of

INPUT_SHA256 = bytes(32)
TERMS = BidTerms(0, 0, 0)
RELEASED, CURRENT = Bid("old", TERMS, ("wasm",)), Bid("new", TERMS, ("wasm", "seed-2"))


def manifest(**fields):
    return manifest_of(fields, b"module", path=Path("task"))


def test_seed_depends_on_arguments_and_environment_but_not_on_limits():
    variants = ({}, {"args": ["1"]}, {"args": ["2"]}, {"env": {"N": "1"}})
    seeds = [manifest(**fields).seed(INPUT_SHA256) for fields in variants]

    assert len(set(seeds)) == len(variants)
    assert manifest(args=["1"], limits={"fuel": 5}).seed(INPUT_SHA256) == seeds[1]


def test_released_executor_gets_the_manifest_and_seed_of_its_release():
    sent = agreed(RELEASED, manifest(args=["1"]))

    assert b"seed_version" not in sent.canonical_bytes()
    hashes = hashlib.sha256(b"module").digest() + INPUT_SHA256
    assert sent.seed(INPUT_SHA256) == hashlib.sha256(hashes).digest()


def test_check_draws_the_random_bytes_of_the_checked_result():
    task = manifest(args=["1"])
    for first, eligible in ((RELEASED, {"old", "new"}), (CURRENT, {"new"})):
        checked = agreed(first, task)
        check = with_seed_of(task, checked)

        bids = choose(
            [RELEASED, CURRENT], lambda _: Fraction(1), check, now_ns=0
        ).ranked

        assert {bid.executor for bid in bids} == eligible
        seeds = {agreed(bid, check).seed(INPUT_SHA256) for bid in bids}
        assert seeds == {checked.seed(INPUT_SHA256)}
