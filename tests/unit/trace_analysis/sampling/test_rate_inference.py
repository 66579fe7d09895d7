"""The sampling rate of a service follows from the ids of its traces."""

import random
import uuid

import numpy as np
import pytest

from kit.stack.head_samplers import SAMPLERS, dotnet, python
from zerostate.trace_analysis.sampling.history import RateHistory
from zerostate.trace_analysis.sampling.inference import TRACE, weight_of


def rows(ids, minutes):
    """Spread trace ids evenly over a range of minutes."""
    step_s = len(minutes) * 60 / len(ids)
    return np.array(
        [
            (minutes.start * 60 + at * step_s, *divmod(each, 2**64))
            for at, each in enumerate(ids)
        ],
        TRACE,
    )


def kept(count, ratio, minutes, sampler=python, seed=0):
    rng = random.Random(f"{seed} {minutes}")
    ids = []
    while len(ids) < count:
        if sampler(each := rng.getrandbits(128), ratio):
            ids.append(each)
    return rows(ids, minutes)


def history_of(*parts):
    return RateHistory().with_traces(np.concatenate(parts))


def weights(history, minutes):
    return history.weights_at(np.array(minutes)).tolist()


@pytest.mark.parametrize("sampler", SAMPLERS)
@pytest.mark.parametrize("ratio", [0.01, 0.1, 0.25, 0.5])
def test_ratio_of_each_sdk_is_found(sampler, ratio):
    history = history_of(kept(80, ratio, range(10), sampler))

    assert weights(history, [0, 9]) == [1 / ratio] * 2


@pytest.mark.parametrize("ratio", [0.07, 0.17, 0.33, 0.65, 0.75])
def test_unusual_ratio_is_approximated(ratio):
    [rate] = history_of(kept(1_000, ratio, range(10))).rates

    assert weight_of(rate) == pytest.approx(1 / ratio, rel=0.13)


def test_too_few_traces_show_no_rate():
    assert history_of(kept(11, 0.01, range(10))).rates == (None,)
    assert history_of(kept(15, 0.25, range(10))).rates == (None,)
    assert weight_of(*history_of(kept(25, 0.25, range(10))).rates) == 4


_GENERATORS = {
    "random": lambda rng, _: rng.getrandbits(128),
    "64 bits": lambda rng, _: rng.getrandbits(64),
    "63 bits": lambda rng, _: rng.getrandbits(63),
    "twice 63 bits": lambda rng, _: rng.getrandbits(63) << 64 | rng.getrandbits(63),
    "time and 63 bits": lambda rng, n: (1_800_000_000 + n) << 96 | rng.getrandbits(63),
    "X-Ray": lambda rng, n: (1_800_000_000 + n) << 96 | rng.getrandbits(96),
    "ULID": lambda rng, n: (1_800_000_000 + n) * 1000 << 80 | rng.getrandbits(80),
    "UUID": lambda rng, _: uuid.UUID(int=rng.getrandbits(128), version=4).int,
    "counter": lambda _, n: n + 1,
    "random and counter": lambda rng, n: rng.getrandbits(64) << 64 | n,
    "counter and random": lambda rng, n: n << 64 | rng.getrandbits(64),
    "repeated half": lambda rng, _: rng.getrandbits(64) * (2**64 + 1),
    "prefix of a process": lambda rng, n: (
        random.Random(n % 3).getrandbits(64) << 64 | rng.getrandbits(64)
    ),
    "UUID version 7": lambda rng, n: (
        (1_800_000_000 + n) * 1000 << 80
        | 7 << 76
        | rng.getrandbits(12) << 64
        | 2 << 62
        | rng.getrandbits(62)
    ),
}


@pytest.mark.parametrize("name", _GENERATORS)
@pytest.mark.parametrize("count", [12, 40, 2_000])
def test_service_that_does_not_sample_has_no_rate(name, count):
    for seed in range(5):
        rng = random.Random(seed)
        ids = [_GENERATORS[name](rng, n) for n in range(count)]

        assert history_of(rows(ids, range(20))).rates == (None,)


def test_changes_of_the_rate_are_found_to_the_minute():
    history = history_of(
        kept(200, 1, range(10)),
        kept(200, 0.1, range(10, 20)),
        kept(200, 0.5, range(20, 30)),
        kept(200, 1, range(30, 40)),
    )

    assert history.starts == (0, 10, 20, 30)
    assert list(map(weight_of, history.rates)) == [1, 10, 2, 1]
    assert list(history.weight_changes()) == [10, 20, 30]


def test_few_traces_of_an_unsampled_caller_do_not_hide_the_rate():
    history = history_of(kept(300, 0.1, range(10)), kept(9, 1, range(10), seed=1))

    assert weights(history, [0, 9]) == [10, 10]


@pytest.mark.parametrize(
    ("ratio", "sampler"), [(1, python), (0.5, python), (0.1, dotnet)]
)
def test_traces_with_different_sampling_are_reported_but_not_weighted(ratio, sampler):
    others = kept(300, ratio, range(10), sampler, seed=1)

    [rate] = history_of(kept(300, 0.05, range(10)), others).rates

    assert rate.is_partial
    assert weight_of(rate) == 1


def test_known_rate_continues_with_few_traces():
    known = history_of(kept(100, 0.25, range(10, 20)))

    later = known.with_traces(kept(2, 0.25, range(20, 21)))
    earlier = known.with_traces(kept(2, 0.25, range(9, 10)))

    assert weights(later, [20]) == weights(earlier, [9]) == [4]
    assert (later.last_minute, earlier.last_minute) == (20, 19)


def test_earlier_minutes_do_not_change_the_rate_of_later_ones():
    known = history_of(kept(100, 0.25, range(10, 20)))

    history = known.with_traces(kept(100, 1, range(5)))

    assert weights(history, [0, 4, 10, 19]) == [1, 1, 4, 4]


def test_expired_periods_are_dropped():
    history = history_of(kept(200, 1, range(10)), kept(200, 0.1, range(10, 20)))

    assert history.since(9) == history
    assert history.since(10).starts == (10,)
