"""A function whose code is replaced behaves as before, but runs in a block."""

import asyncio
import inspect
import pickle
import traceback
import types
from contextlib import nullcontext
from types import CodeType

import pytest

from zerostate.telemetry.program.job_code import wrapped_code


def replace(function):
    """Replace the code of `function`, and return the list that records its calls."""
    calls = []

    def new_block():
        calls.append(function.__name__)
        return nullcontext()

    function.__code__ = wrapped_code(function.__code__, new_block)
    return calls


def test_stub_has_the_signature_and_passes_on_each_kind_of_argument():
    def full(a, b=2, /, c=3, *rest, d, e=5, **others):
        return a, b, c, rest, d, e, others

    def keywords(*, d):
        return d

    before = inspect.getfullargspec(full), inspect.getsource(full)
    calls = replace(full)
    replace(keywords)

    assert (inspect.getfullargspec(full), inspect.getsource(full)) == before
    assert full(1, d=4) == (1, 2, 3, (), 4, 5, {})
    assert full(1, 0, 0, 9, d=4, a=7) == (1, 0, 0, (9,), 4, 5, {"a": 7})
    assert keywords(d=1) == 1
    assert calls == ["full", "full"]
    with pytest.raises(TypeError, match=r"full\(\) missing 1 required keyword-only"):
        full(1)


def test_stub_shares_the_closure_and_supports_super():
    count = 0

    class Counter(list):
        def append(self, item):
            nonlocal count
            count += 1
            super().append(item)

    replace(Counter.append)
    (items := Counter()).append("a")

    assert (items, count) == (["a"], 1)


@pytest.mark.parametrize("docstring", ['"""the hooks"""', "pass"])
def test_function_that_is_created_from_a_stub_has_the_docstring(docstring):
    module = compile(f"def send():\n    {docstring}\n    return 'x'", "tasks", "exec")
    constants = tuple(
        wrapped_code(each, nullcontext) if isinstance(each, CodeType) else each
        for each in module.co_consts
    )
    plain, replaced = {}, {}
    exec(module, plain)
    exec(module.replace(co_consts=constants), replaced)

    assert replaced["send"].__doc__ == plain["send"].__doc__
    assert replaced["send"].__qualname__ == "send"
    assert replaced["send"]() == "x"


def test_stub_is_absent_from_a_traceback():
    def fail():
        raise KeyError

    replace(fail)
    with pytest.raises(KeyError) as raised:
        fail()

    assert [frame.name for frame in traceback.extract_tb(raised.tb)[1:]] == ["fail"]


def test_stub_of_a_generator_based_coroutine_delegates_and_hides_its_frames():
    async def fail():
        raise KeyError

    def delegate():
        yield from fail()

    replace(delegate)
    with pytest.raises(KeyError) as raised:
        next(types.coroutine(delegate)())

    names = [frame.name for frame in traceback.extract_tb(raised.tb)[1:]]
    assert names == ["delegate", "fail"]


def test_stub_of_a_generator_forwards_values_exceptions_and_the_result():
    def echo():
        try:
            yield (yield "ready")
        except KeyError:
            return "handled"

    replace(echo)
    items = echo()

    assert inspect.isgeneratorfunction(echo)
    assert [next(items), items.send("a")] == ["ready", "a"]
    with pytest.raises(StopIteration, match="handled"):
        items.throw(KeyError())


def test_stub_of_an_async_generator_forwards_values_exceptions_and_closing():
    closed = []

    async def echo():
        try:
            yield (yield "ready")
        except KeyError:
            yield "handled"
        finally:
            closed.append(True)

    async def consume():
        items, abandoned = echo(), echo()
        results = [await anext(items), await items.asend("a")]
        results.append(await items.athrow(KeyError()))
        await items.aclose()
        await anext(abandoned)
        return [*results, *[item async for item in echo()]]

    replace(echo)
    replace(consume)

    assert inspect.isasyncgenfunction(echo)
    assert inspect.iscoroutinefunction(consume)
    assert asyncio.run(consume()) == ["ready", "a", "handled", "ready", None]
    assert len(closed) == 3


def test_pickled_copy_of_a_stub_runs_without_zerostate():
    def double(number):
        return 2 * number

    calls = replace(double)
    code = double.__code__
    pickles = {
        id(each): pickle.dumps(each)
        for each in code.co_consts
        if not isinstance(each, CodeType)
    }
    double.__code__ = code.replace(
        co_consts=tuple(
            pickle.loads(pickles[id(each)]) if id(each) in pickles else each
            for each in code.co_consts
        )
    )

    assert double(2) == 4
    assert not calls
    assert b"zerostate" not in b"".join(pickles.values())
