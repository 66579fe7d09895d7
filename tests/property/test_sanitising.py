"""Known secrets are redacted in any position, and other data is unchanged."""

import string

from hypothesis import assume, given
from hypothesis import strategies as st

from kit.export.secret_samples import SECRETS
from zerostate._base.redaction.secret_patterns import (
    SECRET_PATTERNS,
    fold,
    may_hold_secret,
)
from zerostate.telemetry.sanitising import build_sanitiser

PAIRS = [pair for pairs in SECRETS.values() for pair in pairs]
ALNUM = string.ascii_letters + string.digits
TOKEN = st.text(ALNUM, min_size=36, max_size=80).filter(
    lambda text: not text.isalpha() and not text.islower()
)

GENERATED = st.one_of(
    TOKEN.map(lambda core: ("gh" + "p_" + core, core)),
    TOKEN.map(lambda core: ("Bearer " + core, core)),
    TOKEN.map(lambda core: ("https://me:" + core + "@host/", core)),
    TOKEN.map(lambda core: ("eyJ" + "hbGciOiJI." + core + ".x", core)),
    st.text(string.ascii_uppercase + string.digits, min_size=16, max_size=16).map(
        lambda core: ("AKIA" + core, core)
    ),
    st.tuples(
        st.sampled_from(["password", "API_KEY", "clientSecret", "access_token"]),
        st.sampled_from(["=", " = ", '": "', "%3D"]),
        TOKEN,
    ).map(lambda parts: ("".join(parts), parts[2])),
)
SECRET = st.one_of(st.sampled_from(PAIRS), GENERATED)
# A preceding quote could split the secret so that it no longer matches a pattern.
AROUND = st.text(max_size=40).filter(lambda text: not set(text) & set("\"'\\:=@"))

LEAVES = st.one_of(
    st.text(max_size=30), st.binary(max_size=30), st.integers(), st.floats(), st.none()
)
VALUES = st.recursive(
    st.one_of(LEAVES, st.booleans()),
    lambda inner: st.one_of(
        st.lists(inner, max_size=4),
        st.lists(inner, max_size=4).map(tuple),
        st.dictionaries(st.text(max_size=10), inner, max_size=4),
    ),
    max_leaves=12,
)

SANITISE = build_sanitiser()


@given(AROUND, SECRET, AROUND)
def test_secret_is_redacted_anywhere_in_string(before, secret, after):
    text, core = secret
    assume(core not in before + after)
    whole = f"{before} {text} {after}"
    cleaned = SANITISE("note", whole)

    assert core not in cleaned
    assert SANITISE("note", cleaned) == cleaned
    assert core not in SANITISE.clean_text(whole)
    assert core.encode() not in SANITISE("note", whole.encode())


@given(SECRET, VALUES, st.lists(st.integers(0, 2), max_size=6))
def test_secret_is_redacted_anywhere_in_nested_value(secret, other, path):
    text, core = secret
    assume(core not in str(other))
    value = text
    for step in path:
        value = ([value, other], (other, value), {"inner": value})[step]

    assert core not in str(SANITISE("note", value))


@given(st.text(max_size=200), VALUES)
def test_sanitiser_is_idempotent_and_preserves_clean_values(key, value):
    cleaned = SANITISE(key, value)

    again = SANITISE(key, cleaned)
    assert repr(again) == repr(cleaned)  # repr: NaN is not equal to itself
    if isinstance(value, str) and cleaned == value:
        assert cleaned is value


@given(st.text(alphabet=st.characters(exclude_characters="=:@%_-")))
def test_string_without_trigger_is_unchanged(text):
    words = text.lower()
    marks = ("bearer", "basic", "akia", "asia", "aiza", "eyj")
    if not any(mark in words for mark in marks):
        assert SANITISE("note", text) is text


@given(st.one_of(SECRET.map(lambda pair: pair[0]), st.text()), AROUND)
def test_prefilter_has_no_false_negatives(text, around):
    whole = around + text
    changed = [
        pattern.name
        for pattern in SECRET_PATTERNS
        if pattern.redact(whole, fold(whole)) != whole
    ]

    assert not changed or may_hold_secret(whole)
    for pattern in SECRET_PATTERNS:
        if pattern.name in changed:
            assert any(trigger in fold(whole) for trigger in pattern.triggers)


@given(st.text())
def test_fold_preserves_offsets(text):
    folded = fold(text)

    assert len(folded) == len(text)
    for old, new in zip(text, folded, strict=True):
        assert new in (old, old.lower())
