import pyarrow as pa

from zerostate.stack.store.segments.format.bloom_filter import ValueFilter, value_hash


def test_it_holds_every_text_and_integer():
    texts = [f"é{number}" for number in range(100)]
    table = pa.table(
        {
            "k:s": pa.chunked_array(
                [
                    pa.array(texts[:50]).dictionary_encode(),
                    pa.array(texts[50:]).dictionary_encode(),
                ]
            ),
            "k:i": [None, -(2**63), *range(98)],
        }
    )

    held = ValueFilter.of(table)

    assert all(held.may_hold(value_hash("k:s", text)) for text in texts)
    assert all(held.may_hold(value_hash("k:i", one)) for one in (-(2**63), 0, 97))


def test_it_tells_most_other_values_apart_until_it_is_full():
    for count, most in ((0, 0), (1, 10), (3_000, 200), (60_000, 200), (300_000, 800)):
        held = ValueFilter.of(pa.table({"k:i": range(count)}))
        others = range(10**6, 10**6 + 1_000)

        found = sum(held.may_hold(value_hash("k:i", one)) for one in others)

        assert found <= most
        assert len(held.bits) <= 65_536
