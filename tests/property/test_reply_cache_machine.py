"""State machine test of `ReplyCache` against a simple model."""

from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, invariant, rule

from zerostate.ids import MessageId, PeerId
from zerostate.p2p.messages.message import MAX_CLOCK_SKEW_S
from zerostate.p2p.messages.replies import AUTHOR_SHARE, ReplyCache
from zerostate.p2p.types import Message
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S

LIMIT, LIMIT_BYTES = 8, 400
HORIZON_NS = MAX_CLOCK_SKEW_S * NS_PER_S


def message(author, number, sent_unix_ns):
    return Message(
        id=MessageId(number.to_bytes(16, "big")),
        type="task_result",
        author=PeerId(author),
        to=None,
        topic=None,
        sent_unix_ns=sent_unix_ns,
        expires_unix_ns=sent_unix_ns + 1,
        carrier=TraceCarrier(),
        body=b"",
        sequence=0,
        keep_reply=True,
    )


class ReplyCacheMachine(RuleBasedStateMachine):
    requests = Bundle("requests")

    def __init__(self):
        super().__init__()
        self.cache = ReplyCache(limit=LIMIT, limit_bytes=LIMIT_BYTES)
        self.now_ns = 0
        self.first = {}

    @rule(
        target=requests,
        author=st.sampled_from("abcd"),
        number=st.integers(1, 20),
        age_s=st.integers(-MAX_CLOCK_SKEW_S, MAX_CLOCK_SKEW_S),
    )
    def arrive(self, author, number, age_s):
        return message(author, number, self.now_ns - age_s * NS_PER_S)

    @rule(request=requests, size=st.integers(0, 150))
    def add(self, request, size):
        reply = b"%d" % self.now_ns + bytes(size)
        known = self.cache.find(request)
        self.cache.add(request, reply, now_unix_ns=self.now_ns)
        cached = self.cache.find(request)
        fits = len(reply) <= LIMIT_BYTES // AUTHOR_SHARE
        in_time = request.sent_unix_ns + HORIZON_NS >= self.now_ns
        if known is None or not in_time:
            assert cached in ((reply,) if fits and in_time else (None, known))
        else:
            assert cached in (known, None) or (cached == reply and fits)
        if cached is not None:
            self.first[request.author, request.id] = cached

    @rule(request=requests)
    def look_up(self, request):
        cached = self.cache.find(request)
        assert cached in (None, self.first.get((request.author, request.id)))

    @rule(seconds=st.integers(0, 300))
    def wait(self, seconds):
        self.now_ns += seconds * NS_PER_S

    @invariant()
    def sizes_are_bounded_and_consistent(self):
        authors = self.cache._authors
        replies = [r for author in authors.values() for r in author.replies.values()]
        assert len(replies) == len(self.cache) <= LIMIT
        assert sum(map(len, replies)) == self.cache.size_bytes <= LIMIT_BYTES
        for author in authors.values():
            assert author.size_bytes == sum(map(len, author.replies.values()))
            assert author.size_bytes <= LIMIT_BYTES // AUTHOR_SHARE
            assert 0 < len(author.replies) <= LIMIT // AUTHOR_SHARE


TestReplyCache = ReplyCacheMachine.TestCase
