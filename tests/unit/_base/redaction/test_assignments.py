"""The exact extent of the secret in an assignment. Guillemets enclose what is replaced."""

import re

import pytest

from zerostate._base.redaction.messages import without_secrets
from zerostate.telemetry.sanitising import build_sanitiser

CLEAN = build_sanitiser().clean_text
FRAME = 'Traceback:\n  File "a.py", line 3, in f\n    '


def assert_replaces(clean, marked, marker):
    assert clean(re.sub("[«»]", "", marked)) == re.sub("«[^»]*»", marker, marked)


@pytest.mark.parametrize(
    "marked",
    [
        "password=«a» pwd=«b»;secret=«c»&n=1",
        "password=«Xa1X», b",
        "f(password=«a1»)",
        "password=«)»",
        "password=«{a1}», b",
        "password=«[a1]», b",
        "password=«(a1)», b",
        "password=«X1»), b",
        "password=<a1>",
        "password => «a1» b",
        "password := «a1» b",
        "password%3D«a1» b",
        "password%3A«a1» b",
        "password::a1",
        "PWD=«{}» b",
        "password={} b",
        "password={ b",
        "password=[redacted]b",
        "password=Undefined, b",
        "password=«nullable» b",
        "Cookie: «a=1; b=2»\nHost: c",
        "İ password=«a1» b",
        "İ AUTHORIZATION=«a1»",
        "İ ZIP_PASSWORD=«a1» b",
    ],
)
def test_unquoted_value_ends_at_a_separator(marked):
    assert_replaces(CLEAN, marked, "[redacted]")


@pytest.mark.parametrize(
    "marked",
    [
        "password='«a b»' c",
        "password='«a b»",
        "password='«a''b»' c",
        "password='«a''»' c",
        r"password='«a\'b»' c",
        r"password='«a\\»' c'",
        r"password='«X»' c'",
        r"x \"password\":\"«a\\\"b»\" c",
        r"x \"password\":\"«a\\\\»\" c",
        r"x \"password\":\"«a\"\"b»\" c",
        "password='' c",
        "password=rb'«a»', 'b'",
        "password=SecretStr('«a»')",
        "password=['«a»', b'«b»', '', '«c»'], 'd'",
        "password='${a}' c",
        'sql = "password=\'" + pw + "\'"',
        "x\ninput('Password: ') + 'a'",
        "input('Password: '.format(a))",
        "it's\npassword='« a»'",
        "a\nit's\npassword='« a»'",
        "it's password='«a»'",
        "f('a', 'Password: ', 'b')",
        "it's password=b'« a»'",
        "x 'password': '« a»'",
        "password == '«a»'",
        "password == a1",
        "token == 'a'",
        "eos_token='a'",
        "password: str = '«a»'",
        "password: Optional[str] | None = '«a»'",
        "password: typing.List[str], b",
        "password=«str» b",
    ],
)
def test_string_is_replaced_up_to_its_closing_quote(marked):
    assert_replaces(CLEAN, marked, "[redacted]")


@pytest.mark.parametrize(
    "marked",
    [
        "token=999 b",
        "token=0 b",
        "token=«1000» b",
        "token=«07» b",
        "token=0.5 b",
        "secret=1.5e3 b",
        "password=«1.5» b",
        "pass_secret=«1.5» b",
        "pass secret=1.5 b",
    ],
)
def test_number_is_replaced_unless_it_is_a_count_or_measurement(marked):
    assert_replaces(CLEAN, marked, "[redacted]")


def test_number_in_embedded_json_becomes_a_string():
    assert CLEAN('x {"password": 12, "n": 1}') == 'x {"password": "[redacted]", "n": 1}'


@pytest.mark.parametrize(
    "marked",
    [
        "password=self.pw b",
        "password=«:pw» b",
        "where password=:pw b",
        "password=«f(a»)",
        "password = f(a)",
        "password = await f(a)",
        "x 'password':f(a)",
        "password=a.f(a)",
        "password=a_f(a)",
        *(f"password={name}(a)" for name in ("str", "input", "CAST", "crypt")),
        *(f"password={name}(a)" for name in ("md5", "coalesce", "values")),
        "password=«password» b",
        "password = «other» b",
        "password = password b",
        "f(password=password)",
        "f(password=password, b)",
        "password=a.b.password b",
        "a.b._password = __password",
        "password_ = password",
        "password = «password_»",
        "password = «Xpassword»",
        "Xpassword = «password»",
        "password = «!a»",
        "password: must be longer",
        "password: could not be read",
        "password: access denied",
        "password: when needed",
        "password: required",
        "password=«required»",
        ":param str password: Whatever",
        f"{FRAME}f(password=pw)",
        f"{FRAME}g()\n    f('a', \"b\", password=pw)",
        f"{FRAME}f('password': pw)",
        f"{FRAME}f('a\\'', password=pw)",
        f"{FRAME}f(X, password=pw)",
        f"{FRAME}f(a#b)\n    f(password=pw)",
        f"{FRAME}f('a\" password=«pw» ')",
        f'{FRAME}f("a password=«pw» ")',
        f"{FRAME}f() # a # password=«pw»",
        f"{FRAME}f() # it's\n    f(password=pw)",
        f"{FRAME}f()\nError: password=«pw»",
    ],
)
def test_code_and_prose_are_kept(marked):
    assert_replaces(CLEAN, marked, "[redacted]")


@pytest.mark.parametrize(
    "marked",
    [
        "password=«a,b» c",
        "password=«'a b'c» d",
        "password=«{a b}» c",
        "token=«Bearer a» c",
        "password=«b'a b'» c",
        "password=SecretStr('«a b»') c",
        "password=['«a b»', '«c»'] d",
        "cookie=«a=1; b=2»",
        "cookie=«a» b",
        "password=«a=1» b",
        "password = «'a b'» c",
        "password = self.pw",
        "password: «self.pw1»",
        "password: «a1.f(b»)",
        "password: REDACTED1x",
        "password: abc",
        "password:«abc» d",
        "secret:abc d",
        "x 'secret': «abc» d",
        "secret: «abc1» d",
        "secret: x509: expired",
        "secret: «abcdefghijklmnopqrst» d",
        "secret: abcdefghijklmnopqrs d",
        "secret: «abc…»",
        "secret: a=b",
        "Cookie: «a=b; c=d»",
        "Authorization: «Digest user=ann»",
        "Authorization: denied",
        "Authorization: Key «0123456789ab:c» d",
        "Authorization: [Basic «abc»] d",
        "secret: Basic abc",
        "Post /secret: EOF",
        "Post /secret: «abc1» d",
        'Post /secret: «"a b"» d',
        'Post "/secret": "EOF"',
        "/secret = «abc» d",
        "denied (using password: YES)",
        "denied (using password:YES)",
        """x {"password": ["can't be blank"]}""",
    ],
)
def test_message_keeps_its_explanation(marked):
    assert_replaces(without_secrets, marked, "REDACTED")


@pytest.mark.parametrize(
    "marked",
    [
        "amqp://«ann:pw»@host/a",
        "amqp://«ann:pw»…",
        "amqp://«ann:p@w»…",
        "amqp://«ann:p,w»…",
        "amqp://«a@b:pw»@a.b:1234,c…",
        "amqp://«REDACTED»@ho…",
        "amqp://«[redacted]»@ho…",
        "amqp://a.b:1234,c.d:12…",
        "amqp://[::1]:1234,[::2…",
        "amqp://a:1234,b:12…",
        "amqp://«ann:1234,b»…",
    ],
)
def test_truncated_authority_is_masked_unless_it_lists_hosts(marked):
    assert_replaces(without_secrets, marked, "REDACTED")
