"""Tests for the division of stack traces for display."""

import pytest

from zerostate.trace_analysis.error_groups.fingerprint import root_cause
from zerostate.trace_analysis.error_groups.stack_parts import StackPart, stack_parts

_APPLICATION = (
    'Traceback (most recent call last):\n  File "/srv/shop/cart.py", line 7, in total\n    x()\nKeyError: 1',
    "Error: a\n    at total (/srv/shop/cart.js:7:3)",
    "Error: a\n    at async /srv/shop/cart.js:7:3",
    "java.io.IOException: a\n\tat shop.Cart.total(Cart.java:7)",
    "System.Exception: a\n   at Shop.Cart.Total(Int32 id) in /src/Cart.cs:line 7",
    "goroutine 1 [running]:\nmain.total(0x1)\n\t/src/shop/cart.go:7 +0x1d",
    "Exception: a in /srv/app/Cart.php:3\nStack trace:\n#0 /srv/app/Shop.php(7): App\\Cart->total()\n#1 {main}",
    "a (KeyError)\n\tfrom /srv/app/cart.rb:7:in 'Cart#total'",
    "System.Exception: a\n   bei Shop.Cart.Total() in C:\\src\\Cart.cs:Zeile 7.",
    "total@https://shop.test/cart.js:7:3",
    "** (KeyError) a\n    (shop 0.1.0) lib/shop/pay.ex:12: Shop.Pay.charge/1",
)
_LIBRARY = (
    'Traceback (most recent call last):\n  File "C:\\app\\Lib\\site-packages\\flask\\app.py", line 7, in run\nKeyError: 1',
    "Error: a\n    at next (/srv/node_modules/express/index.js:7:3)",
    "Error: a\n    at Array.map (<anonymous>)",
    "Error: a\n    at async Promise.all (index 0)",
    "java.io.IOException: a\n\tat java.base/java.lang.Thread.run(Thread.java:7)",
    "java.io.IOException: a\n\tat shop.Cart$$SpringCGLIB$$0.total(<generated>)",
    "System.Exception: a\n   at System.Net.Http.HttpClient.Send(String url)",
    "goroutine 1 [running]:\nnet/http.HandlerFunc.ServeHTTP(0x1)\n\t/usr/local/go/src/net/http/server.go:7 +0x1d",
    "Exception: a in /srv/vendor/laravel/Router.php:3\nStack trace:\n#0 /srv/vendor/laravel/Kernel.php(7): Illuminate\\Router->run()\n#1 {main}",
    "a (KeyError)\n\tfrom /usr/local/bundle/gems/rack-3.0/lib/rack.rb:7:in `call'",
)


@pytest.mark.parametrize("text", [*_APPLICATION, *_LIBRARY])
def test_stack_parts_mark_the_frames_that_identify_an_error(text):
    kinds = [part.kind for part in stack_parts(text) if part.kind != "message"]

    assert kinds == ["application" if text in _APPLICATION else "library"]
    assert bool(root_cause("E", "", text).frames) == (text in _APPLICATION)


@pytest.mark.parametrize(
    "line",
    [
        ' at [Source: (String)"{}"; line: 1, column: 2] (through reference chain: Cart["id"])',
        "  at least one item is required (got 0)",
    ],
)
def test_message_that_starts_like_a_frame_is_not_hidden_among_library_frames(line):
    assert list(stack_parts(line)) == [StackPart("message", line.strip())]


def test_frame_of_the_jvm_without_a_source_is_of_a_library():
    [part] = stack_parts("\tat shop.Cart.total(Unknown Source)")

    assert part.kind == "library"


def test_stack_parts_keep_the_source_of_a_frame_and_shorten_its_path():
    text = (
        '  |   File "/srv/v12/cart.py", line 7, in total\n'
        "  |     prices[sku]\n"
        "  |     ~~~~~~^^^^^\n"
        "  | KeyError: 1\n"
        "\n"
        "main.total(0x1)\n"
        "\t/go/pkg/mod/shop@v1/cart.go:7 +0x1d\n"
    )

    assert list(stack_parts(text)) == [
        StackPart("application", "cart.py:7 in total\nprices[sku]", "/srv/v12/cart.py"),
        StackPart("message", "KeyError: 1"),
        StackPart(
            "library", "main.total\nshop@v1/cart.go:7", "/go/pkg/mod/shop@v1/cart.go"
        ),
    ]
