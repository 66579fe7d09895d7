"""Redaction removes secrets and nothing else, and JSON stays valid."""

import json
import traceback

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.telemetry.sanitising import REDACTED, SanitiseConfig, build_sanitiser

CLEAN = build_sanitiser()
FRAME = (
    'Traceback (most recent call last):\n  File "/app/a.py", line 3, in f\n    {}\nE: x'
)
TOOL = {
    "name": "login",
    "parameters": {
        "type": "object",
        "properties": {
            "password": {
                "type": "string",
                "description": "Of the user",
                "minLength": 8,
            },
            "api_key": {
                "anyOf": [{"type": "string"}, {"type": "null"}],
                "default": None,
            },
            "credentials": {"$ref": "#/$defs/Credentials"},
        },
        "required": ["password"],
    },
}


@pytest.mark.parametrize(
    "placeholder",
    [
        *("?", "?2", "%s", "%(password)s", "$1", "$1::text", ":1", ":pw", "@p1", "$pw"),
        *("{}", "{pw}", "#{pw}", "${pw}", "{{ pw }}", "'%s'", "'?'", "NULL", "''"),
        *("crypt(%s, gen_salt('bf'))", "excluded.password"),
    ],
)
@pytest.mark.parametrize("equals", ["=", " = "])
def test_sql_placeholders_are_kept(placeholder, equals):
    assignment = equals + placeholder
    sql = f'UPDATE u SET password{assignment}, "secret"{assignment} WHERE (token{assignment})'

    assert CLEAN("db.query.text", sql) == sql


@pytest.mark.parametrize(
    "text",
    [
        "token = self.tokens[i]",
        "connect(user=user, password=password)",
        "self._api_key = api_key",
        'secret = os.environ["SECRET"]',
        'password = input("Password: ")',
        "def login(password: str, api_key: Optional[str] = None):",
        'if token == "(" or password == other:',
        'headers = {"Authorization": f"Bearer {token}"}',
        'url = f"postgres://{user}:{password}@db/shop"',
        ":param password: Sent to the server.",
        "Invalid password: must have 8 characters; api_key: required",
        "This needs bearer authentication.",
        "time_to_first_token=0.25 eos_token='</s>' token=17",
        'HTTP 400: {"next_token": null, "password": false}',
        '{"token": 17, "secret": "", "time_to_first_token": 1200, "n": 1.0e400}',
        '{"pass": true, "a": {"pass": 12}, "passwords": 3, "api_keys": {"count": 2}}',
        '[{"pass": "true"}, {"pass": "3/4"}, {"pass": {"name": "inline"}}]',
        '{"render_pass": "shadow", "bypass": "cache", "password_policy": "strict"}',
        '{"passwords": {"type": "array"}, "password_confirmed": "today"}',
        "Checking passwords: done, pass: 3, pass=first {'pass': 'ok', 'passwords': 3}",
        '[{"name": "password", "type": "text"}, {"name": "user", "value": "ada"}]',
        '[{"name": "Reset password", "value": "a"}, {"key": "password", "value": 3}]',
        '{"name": "eos_token", "value": "</s>", "a": {"name": "password"}}',
        json.dumps(TOOL),
        json.dumps({"tools": json.dumps([TOOL], indent=2)}),
        repr(TOOL),
        '{"paths": {"/token": {"post": {"summary": "Log in"}}}}',
        FRAME.format("user, password = pair"),
        FRAME.format("login(name, api_key=key, token=t)"),
    ],
)
def test_text_without_secrets_is_unchanged(text):
    assert CLEAN("note", text) == text


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ("password=§&user=a", "letmein"),
        ("POSTGRES_PASSWORD=§", "mysecretpassword"),
        ("password = §", "password1"),
        ("password: § for ada", "letmein"),
        ("password=§", "1234"),
        ("password=§", "@dmin1"),
        ("password=§", "Tr0ub(4)dor"),
        ("token=§", "123456"),
        ("token=§", "000123"),
        ("Uid=a;Pwd=§;", "{letmein}"),
        ("Config(password=§, port=1)", "letmein"),
        ("Config(password=SecretStr('§'))", "let me in"),
        ("UPDATE u SET password = '§' WHERE id = ?", "it''s me"),
        ("UPDATE u SET password = md5('§')", "x"),
        ('password: str = "§"', 'a\\"b'),
        ('if password == "§":', "x"),
        ("'password' => '§',", "x"),
        ("{'password': b'§', 'n': 1}", "x"),
        ("{'password': ['§', '§'], 'n': ['a']}", "x"),
        ('body {\\"token\\": \\"§\\", \\"n\\": 1}', 'a\\\\\\"b'),
        ("Cookie: §\nHost: a", "cart_items[0]=1; sid=x"),
        ('{"credentials": {"user": "§", "pins": ["§"]}, "n": 1}', "x"),
        ('{ "csrftoken" :\n"§", "passWord": "§", "X-Amz-Signature": "§" }', "x"),
        ('{"password_confirmation":"§","passwordConfirm":"§"}', "x"),
        ("user[a]=1&password_confirmation=§", "x"),
        ('{"passwords":["§","§"],"old_passwords":{"ada":"§","n":2},"a":"b"}', "x"),
        ('{"pass":"§","DB_PASS":"§","apiKeys":["§"]}', "1234"),
        ('[{"name":"password","value":"§"},{"name":"user","value":"ada"}]', "x"),
        ('{"Value":"§","a":{"name":"}"},"Name":"DB_PASSWORD"}', "x"),
        ('{"key":"Authorization","value":{"stringValue":"§"}}', "x"),
        ('got {"pass":"§","passwords":["§"]} [{"name":"password","value":"§"}]', "x"),
        ("[{'name': 'DB_PASSWORD', 'value': '§'}, {'pass': '§'}]", "x"),
        ('{"url": "https://h/?token=§&a=1", "n": 1.10}', "x"),
        (FRAME.format('connect("host=a password=§")'), "letmein"),
        (FRAME.format("connect(password='§', token=t)"), "letmein"),
        (FRAME.format("connect(password=§)"), "1234"),
    ],
)
def test_only_the_secret_is_replaced(template, secret):
    expected = template.replace("§", REDACTED)

    assert CLEAN("note", template.replace("§", secret)) == expected
    assert CLEAN("note", expected) == expected


def test_exception_group_message_is_not_treated_as_source():
    try:
        try:
            raise ValueError(
                "=".join(["password", "let" + "mein"])
            )  # not in the source line
        except ValueError as error:
            raise ExceptionGroup("group", [error]) from None
    except ExceptionGroup as group:
        text = "".join(traceback.format_exception(group))

    assert CLEAN("exception.stacktrace", text) == text.replace("letmein", REDACTED)


def test_numeric_secret_in_json_becomes_a_string():
    assert CLEAN("a", '{"password":12,"n":2}') == f'{{"password":"{REDACTED}","n":2}}'
    assert CLEAN("a", 'got {"pwd":12,"n":2}') == f'got {{"pwd":"{REDACTED}","n":2}}'


def test_attribute_measurements_and_schemas_are_kept():
    assert CLEAN("gen_ai.server.time_to_first_token", 1200) == 1200
    assert CLEAN("seconds.token", 0.5) == 0.5
    assert CLEAN("gen_ai.tool.definitions", TOOL) == TOOL
    assert CLEAN("user.password", 12) == REDACTED
    assert CLEAN("secret", {"type": "string", "value": "x"}) == REDACTED


def test_ambiguous_attribute_names_are_masked_only_for_secret_strings():
    assert CLEAN("db.pass", "x") == CLEAN("passwords", ("x",)) == REDACTED
    assert (CLEAN("pass", 2), CLEAN("pass", "ok")) == (2, "ok")
    assert CLEAN("field", {"name": "password", "value": "x"})["value"] == REDACTED
    assert (
        build_sanitiser(SanitiseConfig(secret_names=("pass",)))("pass", 2) == REDACTED
    )


def test_json_escapes_do_not_hide_secrets():
    text = r'["pg:\/\/a:letmein@h", "token\u003dletmein"]'

    assert json.loads(CLEAN("a", text)) == [f"pg://a:{REDACTED}@h", f"token={REDACTED}"]


def test_pem_lines_in_json_array_are_masked():
    lines = [f"-----{word} PRIVATE KEY-----" for word in ("BEGIN", "END")]
    text = json.dumps(["a", lines[0], "MIIE", lines[1], "b"])

    assert json.loads(CLEAN("a", text)) == ["a", *[REDACTED] * 3, "b"]


def test_configured_rules_keep_json_valid():
    patterns = {"card": r"\d{16}", "ssn": r'"ssn": "[^"]*"'}
    clean = build_sanitiser(SanitiseConfig(patterns=patterns))
    text = json.dumps({"a": 10**15, "b": f"no. {10**15} ok", "ssn": "1-2", "n": 1})
    by_name = build_sanitiser(SanitiseConfig(secret_names=("pin",)))

    assert json.loads(clean("a", text)) == {
        "a": REDACTED,
        "b": f"no. {REDACTED} ok",
        "ssn": REDACTED,
        "n": 1,
    }
    assert by_name("a", '{"cardPin": 1234}') == f'{{"cardPin": "{REDACTED}"}}'


FRAGMENTS = st.sampled_from(
    ["password", "token", "Cookie", "=", ": ", '"', "'", "\\", "{", "[", "\n", "é", "1"]
)
TEXTS = st.lists(FRAGMENTS, max_size=6).map("".join)
DOCUMENTS = st.recursive(
    TEXTS | st.integers() | st.none(),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(TEXTS, inner, max_size=3)
        | inner.map(json.dumps)
    ),
    max_leaves=8,
)


@given(DOCUMENTS, st.integers(0, 3))
def test_json_stays_valid_at_every_level_of_embedding(document, levels):
    text = json.dumps({"other": document, "password": "letmein"})
    for _ in range(levels):
        text = json.dumps({"inner": text})

    cleaned = json.loads(CLEAN("a", text))
    for _ in range(levels):
        cleaned = json.loads(cleaned["inner"])

    assert cleaned["password"] == REDACTED


def test_secret_argument_is_redacted_in_sequences_and_json():
    command = ["db", "--token", "--password", "letmein", "--no-password", "shop"]
    expected = [each.replace("letmein", REDACTED) for each in command]

    assert CLEAN("process.command_args", command) == expected
    assert CLEAN("note", json.dumps(command)) == json.dumps(expected)
    assert CLEAN("note", repr(command)) == repr(expected)
