"""All accepted spellings of OTLP/JSON decode to the same model."""

import base64
import json
import re
from random import Random

from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_strategies import requests
from zerostate.stack.otlp import (
    SpanKind,
    StatusCode,
    decode_json,
    resource_spans_to_json,
)

_KINDS = {int(kind): kind.name for kind in SpanKind}
_CODES = {int(code): code.name for code in StatusCode}


def _snake_case(name):
    return re.sub("[A-Z]", lambda capital: f"_{capital[0].lower()}", name)


def _respelled(raw, rng: Random, key=""):
    """Return a random equivalent of `raw`, the value of the field `key`."""
    if raw in ([], {}):
        return rng.choice([[], {}, None])
    if isinstance(raw, list):
        return [_respelled(item, rng) for item in raw]
    if isinstance(raw, dict):
        spell = rng.choice([str, _snake_case])
        return {spell(name): _respelled(item, rng, name) for name, item in raw.items()}
    return rng.choice(_spellings(raw, key))


def _spellings(raw, key):
    if key.endswith("Id"):
        return [raw, raw.upper(), base64.b64encode(bytes.fromhex(raw)).decode()]
    if key in ("kind", "code"):
        prefix, names = (
            ("SPAN_KIND_", _KINDS) if key == "kind" else ("STATUS_CODE_", _CODES)
        )
        name = names.get(raw)
        named = [] if name is None else [prefix + name, name, name.lower()]
        return [raw, str(raw), *named]
    if key.endswith(("Nano", "Count")) or key in ("intValue", "flags"):
        number = int(raw)
        exact = [float(number), f"{number}.0", f"{number:.20e}"]
        return [number, str(number), *(exact if abs(number) < 2**53 else [])]
    return [raw]


@given(requests, st.randoms(use_true_random=False))
def test_alternative_spellings_decode_identically(sent, rng):
    canonical = resource_spans_to_json(sent)
    other = _respelled(canonical, rng)

    assert _decoded(json.dumps(other).encode()) == _decoded(
        json.dumps(canonical).encode()
    )


_ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")


@given(requests, st.sampled_from(_ENCODINGS), st.sampled_from(["", "\n", "\r\n", " "]))
def test_concatenated_requests_decode_in_any_unicode_encoding(
    sent, encoding, separator
):
    lines = [resource_spans_to_json([group]) for group in sent] or [{}]
    wrapped = [
        {"result": item} if index % 2 else item for index, item in enumerate(lines)
    ]
    text = separator.join(json.dumps(item, ensure_ascii=False) for item in wrapped)

    canonical = json.dumps(resource_spans_to_json(sent))
    assert _decoded((text + separator).encode(encoding)) == _decoded(canonical.encode())


def _decoded(body):
    decoded = decode_json(body)
    return repr(decoded.batch.resource_spans), decoded.rejected_spans
