import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.trace_analysis.timing.profiles import (
    MAX_FRAMES,
    Frame,
    Profile,
    Times,
    decode_profile,
    encode_profile,
    grown_line,
)

MAIN = Frame("main", "app.py", 3, True, "load()")
LOAD = Frame("load", "app.py", 9, True, "get(url)")
GET = Frame("get", "requests/api.py", 70, False)
READ = Frame("read", "socket.py", 700, False)
PROFILE = Profile(
    {
        (MAIN, LOAD, GET, READ): Times(6000, 0),
        (MAIN, LOAD): Times(1000, 1000),
        (MAIN,): Times(3000, 2000),
    },
    samples=10,
    has_cpu=True,
    current=(MAIN, LOAD, GET),
)

frames = st.builds(
    Frame,
    st.text("ab<>.", max_size=3),
    st.text("é /", max_size=3),
    st.integers(0, 9),
    st.booleans(),
    st.text(max_size=5),
)
times = st.integers(1, 10**9).map(lambda us: Times(us * 1000, us // 2 * 1000))


def test_library_time_is_charged_to_the_calling_line():
    assert PROFILE.hot_lines() == [
        (LOAD, (7000, 1000), "get"),
        (MAIN, (3000, 2000), ""),
    ]
    assert PROFILE.position() == [LOAD, MAIN]


def test_flame_graph_merges_stacks_by_function():
    [main] = PROFILE.flame_graph().children.values()
    [load] = main.children.values()
    assert (main.times.wall_ns, load.times.wall_ns) == (10_000, 7000)


@given(st.dictionaries(st.lists(frames, max_size=4).map(tuple), times, min_size=1))
def test_encoding_round_trips(stacks):
    profile = Profile(stacks, 1, True, next(iter(stacks)))
    assert decode_profile(encode_profile(profile)) == profile


def test_encoding_beyond_the_limits_keeps_the_total():
    stacks = {(MAIN._replace(line=n),): Times(1000, 0) for n in range(2 * MAX_FRAMES)}
    profile = Profile(stacks, 1, True)
    assert decode_profile(encode_profile(profile)).total == profile.total


@pytest.mark.parametrize("stack", ["", "1", "1 0 99", "1 0 -1", "x 0 0", "0 0 0"])
def test_malformed_stack_is_rejected(stack):
    attributes = encode_profile(PROFILE) | {"zerostate.profile.stacks": [stack]}
    assert decode_profile(attributes) is None


def request(*lines):
    """Return a profile of pairs of a stack and its milliseconds."""
    return Profile({stack: Times(ms * 10**6) for stack, ms in lines}, 1, has_cpu=False)


def test_merge_adds_the_profiles_that_exist():
    merged = Profile.merge([PROFILE, None, request(((MAIN,), 1))])
    assert merged.stacks[MAIN,] == (1_003_000, 2000)
    assert (merged.total.wall_ns, merged.samples) == (1_010_000, 11)
    assert not merged.has_cpu
    assert Profile.merge([None]) is None


def test_grown_line_is_not_the_hottest_line_after_numbers_shift():
    main, load = MAIN._replace(line=9), LOAD._replace(line=15)
    before = [request(((MAIN,), 500), ((MAIN, LOAD, GET), 10))] * 3
    now = [request(((main,), 510), ((main, load, GET), 60))]
    assert grown_line(now, before) == (load, "get", 0.01, 0.06)


def test_grown_line_counts_requests_without_samples_as_zero():
    sampled = request(((LOAD,), 40))
    assert grown_line([sampled], [sampled, None, None, None]) == (LOAD, "", 0.01, 0.04)
    assert grown_line([sampled, None], [None]) == (LOAD, "", 0, 0.02)


def test_grown_line_compares_an_edited_line_with_its_earlier_text():
    edited = MAIN._replace(source="load(path)")
    now = [request(((edited,), 500), ((edited, LOAD), 50))]
    assert grown_line(now, [request(((MAIN,), 500))]) == (LOAD, "", 0, 0.05)


@pytest.mark.parametrize(
    ("now", "before"),
    [([PROFILE], [PROFILE]), ([None], [PROFILE]), ([PROFILE], []), ([], [PROFILE])],
)
def test_grown_line_is_none_without_growth_or_requests(now, before):
    assert grown_line(now, before) is None


def test_branches_explain_a_profile_with_more_frames_than_an_event_holds():
    stacks = {}
    for number in range(100):
        inner = tuple(Frame("f", f"lib{number}.py", line, False) for line in range(9))
        module = Frame("<module>", "idna/core.py", 1, False)
        stacks[MAIN, LOAD, GET, module, *inner] = Times(2000)
        stacks[MAIN, LOAD, GET, *inner] = Times(1000)

    profile = decode_profile(encode_profile(Profile(stacks, 200, has_cpu=False)))

    branches = [
        (each.name, each.wall_ns, each.line.frame) for each in profile.branches()
    ]
    assert branches == [("imports", 200_000, LOAD), ("requests", 100_000, LOAD)]
