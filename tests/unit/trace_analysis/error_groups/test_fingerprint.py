import asyncio
import json
import traceback
from multiprocessing.pool import ExceptionWithTraceback
from pathlib import Path

import pytest
import re2
from hypothesis import given
from hypothesis import strategies as st

from zerostate.trace_analysis.error_groups.fingerprint import (
    FRAME_LINE,
    MAX_FRAMES,
    message_pattern,
    message_template,
    normalise_message,
    root_cause,
)


@pytest.mark.parametrize(
    "template",
    [
        "no user '{}' (a+b)",
        "order {}7 failed\ndetail {}",
        "GET /a/{}1/b",
        "{}1 " + "long " * 300,
    ],
)
def test_variable_parts_do_not_distinguish_messages(template):
    first, second = (template.replace("{}", value) for value in ("x", "much-longer"))

    assert normalise_message(first) == normalise_message(second)
    assert re2.fullmatch(message_pattern(first), second)
    assert not re2.fullmatch(message_pattern(first), "another error")


@pytest.mark.parametrize(
    ("message", "template"),
    [
        ("no template for /{}/{}.php", "no template for *"),
        ("open /srv/{}.png: no such file", "open * no such file"),
        ("open uploads/{}.png: denied", "open * denied"),
        ("cannot read C:\\data\\{}", "cannot read *"),
        ("no page at https://shop/{} (path=/{})", "no page at * (path=*"),
        ("no file 'a/{}.txt or b'", "no file *"),
        ("net/http: i/o timeout / '{}'", "net/http: i/o timeout / *"),
    ],
)
def test_paths_do_not_distinguish_messages(message, template):
    first, second = (message.replace("{}", value) for value in ("x", "much-longer"))

    assert message_template(first) == message_template(second) == template
    assert re2.fullmatch(message_pattern(first), second)


@pytest.mark.parametrize(
    ("wrapper", "name"), [(TimeoutError, "TimeoutError"), (OSError, "CancelledError")]
)
def test_cancellation_by_a_timeout_is_named_after_the_timeout(wrapper, name):
    def wait():
        raise asyncio.CancelledError

    def limit():
        try:
            wait()
        except asyncio.CancelledError as error:
            raise wrapper from error

    with pytest.raises(wrapper) as raised:
        limit()
    stacktrace = "".join(traceback.format_exception(raised.value))
    root = root_cause(wrapper.__name__, "", stacktrace)

    assert (root.name, root.frames[0].function) == (name, "wait")


@pytest.mark.parametrize(
    ("stacktrace", "expected"),
    [
        (
            (
                '  File "/app/a.py", line 1, in outer\n  File "/app/a.py", line 2, in inner\n'
                '  File "/usr/lib/python3.11/json/decoder.py", line 3, in decode'
            ),
            [("a.py", "inner", 2), ("a.py", "outer", 1)],
        ),
        (
            "\tat java.base/java.util.Map.get(Map.java:1)\n\tat com.shop.Tax.of(Tax.java:2)",
            [("Tax.java", "com.shop.Tax.of", 2)],
        ),
        (
            (
                "    at async pay (/app/pay.js:2:9)\n    at /app/node_modules/x/i.js:1:1\n"
                "    at run (node:internal/main:1:1)"
            ),
            [("pay.js", "pay", 2)],
        ),
        (
            "   at Shop.Tax.Of(Int32 a) in C:\\src\\Tax.cs:line 2",
            [("Tax.cs", "Shop.Tax.Of", 2)],
        ),
        ("/app/tax.rb:2:in 'of'\n/gems/rack/x.rb:1:in 'call'", [("tax.rb", "of", 2)]),
        (
            "main.of()\n\t/app/tax.go:2 +0x1d\n\t/usr/local/go/src/x.go:1",
            [("tax.go", "main.of", 2)],
        ),
    ],
)
def test_application_frames_omit_libraries(stacktrace, expected):
    frames = root_cause("", "", stacktrace).frames
    assert [(f.path.rpartition("/")[2], f.function, f.line) for f in frames] == expected


BUGS = json.loads((Path(__file__).parents[3] / "data/stack_traces.json").read_text())
"""Types and stack traces by bug, as Python 3.11, Java 17, Node 20, Go 1.26, .NET, Ruby and
PHP printed them for small programs of ours. Each program ran in two releases, which differ
in directory, line numbers, lambdas, bundle hash, ids, recursion depth and group size."""


def identity(kind, stacktrace):
    root = root_cause(kind, "", stacktrace)
    assert root.is_located
    return root.type.rpartition(".")[2], root.location


def test_each_bug_has_one_identity_of_its_own():
    identities = {
        bug: {identity(*each) for each in occurrences}
        for bug, occurrences in BUGS.items()
    }
    assert {bug for bug, found in identities.items() if len(found) > 1} == set()
    assert len(set().union(*identities.values())) == len(BUGS)


def test_shapes_distinguish_the_bugs():
    shapes = [
        {(kind, *re2.findall(FRAME_LINE, text)) for kind, text in occurrences}
        for occurrences in BUGS.values()
    ]
    assert len(set().union(*shapes)) == sum(map(len, shapes))


@pytest.mark.parametrize(
    ("bug", "kind", "function"),
    [
        ("python wrap-price", "KeyError", "price"),
        ("python group-rating", "ZeroDivisionError", "rating"),
        ("python cleanup", "AttributeError", "cleanup"),
        ("java proxy-parse", "java.lang.NumberFormatException", "com.shop.Shop.parse"),
        ("java closing-price", "java.lang.NullPointerException", "com.shop.Shop.price"),
        ("node cause-price", "TypeError", "Cart.price"),
        ("node any-parse", "SyntaxError", "Cart.parse"),
        ("go price", "runtime.plainError", "main.(*Cart).Price"),
        ("dotnet agg-parse", "System.FormatException", "Shop.P.Parse"),
        ("ruby wrap-parse", "JSON::ParserError", "Cart#parse"),
        ("php wrap-parse", "DomainException", "Shop\\Cart->parse"),
    ],
)
def test_root_cause_is_the_innermost_exception(bug, kind, function):
    outer, stacktrace = BUGS[bug][-1]
    root = root_cause(outer, "", stacktrace)
    assert (root.type, root.frames[0].function) == (kind, function)


def test_root_cause_of_nested_groups_and_implicit_wrapping():
    def fail():
        try:
            return {}["currency"]
        except KeyError:
            raise LookupError("no price")  # noqa: B904  # the case under test

    with pytest.raises(LookupError) as wrapped:
        fail()
    cancelled = type("CancelledError", (Exception,), {})()
    inner = ExceptionGroup("inner", [cancelled, wrapped.value])
    with pytest.raises(ExceptionGroup) as outer:
        raise ExceptionGroup("outer", [inner, OSError()])
    root = root_cause("", "", "".join(traceback.format_exception(outer.value)))
    assert (root.type, root.message) == ("KeyError", "'currency'")
    assert root.frames[0].function == "fail"


@pytest.mark.parametrize(
    ("template", "first", "second"),
    [
        (
            "\tat a.B.c(B.java:1)\n\tat a.B$$EnhancerBySpringCGLIB$${}.c(<generated>)",
            "1f",
            "e7",
        ),
        ("\tat {}a.B.c(B.java:1)", "app//", "shop@1.2/"),
        ("   at Shop.Tax.Of(){}", "", " in /src/Tax.cs:line 2"),
        ("    at pay (/app/assets/index-{}.js:2:9)", "B-xKqWzL", "3f9a1c2b"),
        ("    at pay (https://a.test/main.js?v={}:2:9)", "1", "2"),
        ("    at {} (/app/main.js:1:9000)", "Xe", "t"),
        ("/app/tax.rb:2:in {}'", "`of", "'Tax#of"),
        ("main.of(0x{})\n\t/build/tax.go:2 +0x1d", "c01", "c02"),
        ('  File "/srv/{}/shop/views.py", line 1, in get', "blue", "green"),
    ],
)
def test_location_is_the_same_in_every_build(template, first, second):
    roots = [root_cause("E", "", template.format(each)) for each in (first, second)]
    assert roots[0].location == roots[1].location != ()


@pytest.mark.parametrize("python", ["miniconda3", "uv\\cpython-3.12.1-windows-x86_64"])
def test_standard_library_on_windows_is_not_application_code(python):
    text = (
        '  File "C:\\My Shop\\tax.py", line 2, in of\n'
        f'  File "C:\\Users\\Ann\\{python}\\Lib\\json\\decoder.py", line 3, in decode\n'
    )
    assert [frame.function for frame in root_cause("E", "", text).frames] == ["of"]


def test_common_file_names_are_qualified():
    template = '  File "/app/{}/views.py", line 1, in get'
    roots = (root_cause("E", "", template.format(each)) for each in ("cart", "users"))
    assert len({root.location for root in roots}) == 2


@given(st.sampled_from([text for each in BUGS.values() for _, text in each]), st.data())
def test_truncated_stack_trace_is_parsed(text, data):
    start, end = (data.draw(st.integers(0, len(text))) for _ in range(2))
    for part in (text[:end], text[start:], text[:start] + text[end:]):
        assert len(root_cause("E", "", part).frames) <= MAX_FRAMES


def java_location(kind, functions):
    lines = "".join(f"\n\tat shop.{name}(Shop.java:7)" for name in functions)
    return root_cause(kind, "", kind + lines).location


@pytest.mark.parametrize(
    "proxy",
    ["Cart_$$_javassist_seam_42", "Cart_$$_jvst5e1_a", "Cart$Proxy$_$$_WeldSubclass"],
)
def test_generated_subclasses_do_not_distinguish_errors(proxy):
    functions = ["Cart.total", f"{proxy}.total", "Shop.pay"]

    assert java_location("Oops", functions) == ("shop.Cart.total", "shop.Shop.pay")


@pytest.mark.parametrize("innermost", [[], ["A.c"], ["A.b", "A.c"], ["A.log", "A.c"]])
def test_a_stack_overflow_is_located_by_its_cycle(innermost):
    functions = [*innermost, *["A.a", "A.b", "A.c"] * 5, "A.main"]

    location = java_location("java.lang.StackOverflowError", functions)

    assert location == ("shop.A.a", "shop.A.b", "shop.A.c")


def test_a_stack_overflow_in_python_is_located_by_its_cycle():
    def even(n):
        return odd(n)

    def odd(n):
        return even(n)

    locations = set()
    for start in (even, odd):
        with pytest.raises(RecursionError) as raised:
            start(1)
        text = "".join(traceback.format_exception(raised.value))
        locations.add(root_cause("RecursionError", "", text).location)

    assert [len(location) for location in locations] == [2]


def test_another_error_within_a_recursion_keeps_its_innermost_frame():
    assert java_location("Oops", ["A.leaf", "A.a", "A.a"])[0] == "shop.A.leaf"


@pytest.mark.parametrize(
    "text",
    [
        "TypeError: x\n    at total (URL)\n    at URL\n    at async pay (URL)",
        "setup/total@URL\npay/<@URL\nasync*pay@URL\n",
        "total@URL\n@URL\nforEach@[native code]\npay@URL",
    ],
    ids=["Chrome", "Firefox", "Safari"],
)
def test_browsers_agree_on_the_location(text):
    text = text.replace("URL", "https://shop.example:8443/@app/cart.js:10:5")

    assert root_cause("TypeError", "x", text).location == (
        "cart.js total",
        "cart.js ",
        "cart.js pay",
    )
    assert "total" in "".join(re2.findall(FRAME_LINE, text))


def test_root_cause_in_a_process_pool_is_the_exception_of_the_child():
    def resize():
        raise KeyError("width")

    with pytest.raises(KeyError) as in_child:
        resize()
    rebuild, arguments = ExceptionWithTraceback(
        in_child.value, in_child.tb
    ).__reduce__()
    with pytest.raises(KeyError) as in_parent:
        raise rebuild(*arguments).with_traceback(None)

    root = root_cause(
        "KeyError", "", "".join(traceback.format_exception(in_parent.value))
    )

    assert (root.type, root.message) == ("KeyError", "'width'")
    assert root.frames[0].function == "resize"


def test_root_cause_of_celerys_wrapper_is_the_exception_that_it_quotes():
    kind = "billiard.einfo.ExceptionWithTraceback"
    message = (
        '\n"""\nTraceback (most recent call last):\n'
        '  File "/site-packages/pool.py", line 1, in check\nWorkerLostError: gone\n"""'
    )

    root = root_cause(kind, message, f"{kind}: {message}")

    assert (root.type, root.message) == ("WorkerLostError", "gone")


@pytest.mark.parametrize(
    ("at", "inside", "line"),
    [
        ("bei", "in", "Zeile"),
        ("à", "dans", "ligne"),
        ("場所", "場所", "行"),
        ("위치:", "파일", "줄"),
    ],
)
def test_dotnet_frames_are_read_in_every_language(at, inside, line):
    kind, english = BUGS["dotnet agg-parse"][0]
    text = english.replace("   at ", f"   {at} ").replace(") in ", f") {inside} ")
    text = text.replace(":line", f":{line}").replace("End of", "Ende")

    assert root_cause(kind, "", text) == root_cause(kind, "", english)
    assert "Shop.P.Parse" in "".join(re2.findall(FRAME_LINE, text))
