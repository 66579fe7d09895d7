"""The values of a JSON document that are masked. Guillemets enclose them."""

import re

import pytest

from zerostate._base.redaction.json_redaction import redact_json
from zerostate._base.redaction.secret_names import SecretNames

NAMES = SecretNames()
OPERATIONS = "get put post patch delete head options parameters summary"


def redact(text, *, clean=str, names=NAMES, matches=()):
    masked = []
    result = redact_json(
        text,
        clean=clean,
        names=names,
        matches=matches,
        count_masked=lambda: masked.append(1),
    )
    return result, len(masked)


def assert_masks(marked, **options):
    expected = re.subn("«[^»]*»", '"[redacted]"', marked)

    assert redact(re.sub("[«»]", "", marked), **options) == expected


@pytest.mark.parametrize(
    "marked",
    [
        '"a"',
        '["a",{"secret":«"b"»},"c"]',
        '{"secret" : {"a":[«"b"»,«1»,"",0.5,null]},"c":"d"}',
        '{"token":999,"a_token":«1000»}',
        '{"pass":{"passwords":[«"a"»]}}',
        '{"passwords":{"pass":«"a"»,"b":«"c"»}}',
        '{"secret":{"type":"object","properties":{"password":[«"a"»]}}}',
        '{"token":{"count":123,"password":«123»},"count":123}',
        '{"token":{"password":{"value":[«123»]}}}',
        '{"\\u0070wd":«"a"»}',
        f'{{"secret":0.{"1" * 62},"token":«0.{"1" * 63}»}}',
        '{"secret":{"type":"object","properties":{"pwd":{"title":"b"}}},"pwd":[«"c"»]}',
        '{"secret":{"type":"object","properties":{"token":«"b"»}}}',
        '{"secret":{"type":"object","properties":{"token":«"{X1"»}}}',
        *(f'{{"/token":{{"{name}":"a"}}}}' for name in OPERATIONS.split()),
        "{" + '"/token":{' + ",".join(f'"{n}":"a"' for n in OPERATIONS.split()) + "}}",
        '{"secret":{"type":"object","properties":{"pwd":{"default":"a"}}}}',
        '{"token":{"get":«"a"»}}',
        '{"/token":{"get":«"a"»,"b":«"c"»}}',
        '{"/token":«"a"»}',
    ],
)
def test_every_value_under_a_secret_key_is_masked(marked):
    assert_masks(marked)


@pytest.mark.parametrize(
    "marked",
    [
        '{"pass":«"a"»,"b":"c"}',
        '{"pass":"ok","passwords":2}',
        '{"passwords":[«"a"»,2,"***"],"b":"c"}',
        '{"passwords":{"pass":«"ok"»,"a":«"b"»}}',
        '{"pass":{"pass":«"a"»,"b":"c"}}',
        '{"pass":{"pass":"ok"},"api_keys":[«"b"»]}',
        '[{"name":"pwd","value":«"a"»},{"name":"user","value":"b"}]',
        '{"Value":«"a"»,"b":{"name":"c","value":"d"},"Key":"pwd"}',
        '{"a":{"b":{"name":"pwd","value":[«"c"»]},"value":"d"}}',
        '{"name":"pwd","value":{"type":"string"}}',
        '{"a":"pwd","name":1,"value":"b"}',
    ],
)
def test_only_strings_are_masked_under_an_ambiguous_key_or_in_a_pair(marked):
    assert_masks(marked)


@pytest.mark.parametrize("depth", [3, 40, 400])
def test_secret_is_masked_under_any_number_of_ambiguous_keys(depth):
    nested = '{"pass":' * depth + '{"passwords":[«"a"»]}' + "}" * depth

    assert_masks(f'[{nested},"b",{{"pass":"ok"}}]')


def test_excessive_nesting_masks_only_the_rest_of_the_outermost_value():
    deep = '{"pass":' * 400 + '[«"a"»]' + "}" * 400

    assert_masks(f'[{{"pass":[{deep},«"b"»]}},{{"pass":"ok"}},{{"pass":«"c"»}}]')


def test_keys_are_ignored_without_names():
    assert_masks('{"pwd":"a","pass":"b","name":"pwd","value":"c"}', names=None)


@pytest.mark.parametrize(
    ("matches", "marked"),
    [
        ([(7, 9)], '["ab","cd","ef"]'),
        ([(5, 6), (10, 11)], '["ab","cd","ef"]'),
        ([(6, 9)], '["ab",«"cd"»,"ef"]'),
        ([(7, 10)], '["ab",«"cd"»,"ef"]'),
        ([(3, 8)], '[«"ab"»,«"cd"»,"ef"]'),
        ([(13, 16), (8, 13), (7, 8), (0, 1)], '["ab",«"cd"»,«"ef"»]'),
        ([(0, 1), (2, 3), (3, 4), (12, 16)], '["ab","cd",«"ef"»]'),
    ],
)
def test_match_masks_the_values_that_it_is_not_strictly_inside(matches, marked):
    assert_masks(marked, matches=matches)


def test_cleaned_string_keeps_its_style_of_escapes():
    text = '{"a": ["éb", "\\u00e9b", 1]}'

    assert redact(text, clean=str.upper) == ('{"A": ["ÉB", "\\u00c9B", 1]}', 0)
