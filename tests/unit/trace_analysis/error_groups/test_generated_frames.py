"""Tests of the frames that differ between processes or runtimes, and of Elixir's."""

import pytest

from zerostate.trace_analysis.error_groups.fingerprint import root_cause

_RUBY_FRAMES = [
    ("order.rb:12", "total", "Order#total"),
    ("orders.rb:8", "block in index", "block in Orders#index"),
    ("orders.rb:7", "each_line", "String#each_line"),
    ("orders.rb:7", "index", "Orders#index"),
]

_ELIXIR = """\
    (elixir 1.18.1) lib/map.ex:318: Map.fetch!/2
    (shop 0.1.0) lib/shop/pay.ex:12: anonymous fn/1 in Shop.Pay.charge/1
    (shop 0.1.0) lib/shop_web/pay_controller.ex:6: ShopWeb.PayController.create/2
    (phoenix 1.8.1) lib/phoenix/router.ex:416: Phoenix.Router.__call__/5
    (stdlib 6.2) proc_lib.erl:329: :proc_lib.init_p_do_apply/3
"""


def _ruby(quote, column):
    lines = (f"/srv/{each[0]}:in {quote}{each[column]}'" for each in _RUBY_FRAMES)
    return root_cause("NoMethodError", "no price", "\n\tfrom ".join(lines))


def test_ruby_location_is_the_same_before_and_after_version_3_4():
    assert _ruby("`", 1).location == _ruby("'", 2).location
    assert _ruby("`", 1).location == ("order.rb total", "orders.rb index")


@pytest.mark.parametrize("address", ["0x00007f343c163660", "1831932724"])
def test_address_of_a_jvm_lambda_is_no_location(address):
    stack_trace = (
        "io.vertx.core.VertxException: blocked\n"
        f"\tat io.vertx.core.Context$$Lambda$14/{address}.handle(Unknown Source)\n"
        "\tat java.lang.Thread.run(Thread.java:840)"
    )

    assert root_cause("VertxException", "blocked", stack_trace).location == ()


def test_elixir_error_has_the_frames_of_the_application():
    frames = root_cause("Elixir.KeyError", "no key", _ELIXIR).frames

    assert [(each.function, each.line) for each in frames] == [
        ("Shop.Pay.charge/1", 12),
        ("ShopWeb.PayController.create/2", 6),
    ]
