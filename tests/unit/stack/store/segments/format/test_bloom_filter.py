import pyarrow as pa

from zerostate.stack.store.segments.format.bloom_filter import BloomFilter, value_hash


def test_filter_has_no_false_negatives():
    strings = [f"é{number}" for number in range(100)]
    table = pa.table(
        {
            "k:s": pa.chunked_array(
                [
                    pa.array(strings[:50]).dictionary_encode(),
                    pa.array(strings[50:]).dictionary_encode(),
                ]
            ),
            "k:i": [None, -(2**63), *range(98)],
        }
    )

    bloom = BloomFilter.of(table)

    assert all(bloom.may_contain(value_hash("k:s", text)) for text in strings)
    assert all(
        bloom.may_contain(value_hash("k:i", value)) for value in (-(2**63), 0, 97)
    )


def test_false_positive_rate_and_size_are_bounded():
    for count, limit in ((0, 0), (1, 10), (3_000, 200), (60_000, 200), (300_000, 800)):
        bloom = BloomFilter.of(pa.table({"k:i": range(count)}))
        others = range(10**6, 10**6 + 1_000)

        false_positives = sum(
            bloom.may_contain(value_hash("k:i", value)) for value in others
        )

        assert false_positives <= limit
        assert len(bloom.bits) <= 65_536
