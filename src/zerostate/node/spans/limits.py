"""Limits of the ``task_spans`` message, which senders obey and requesters enforce."""

from typing import Final

MAX_SPANS: Final = 1_000
"""Maximum number of spans per task and peer. An executor typically returns 30."""

MAX_FINISHED_BYTES: Final = 256 << 10
"""Maximum total size of the finished spans per task and peer."""

MAX_RUNNING_BYTES: Final = 64 << 10
"""Maximum size of one snapshot of a task's open spans, which includes a stderr tail."""

MAX_MESSAGE_BYTES: Final = 1 << 20
"""Maximum size of a message body. It is validated on the event loop."""

MAX_MESSAGE_TASKS: Final = 256

MAX_CLAIMS: Final = 8_192
"""Maximum number of span ids that one message claims: 64 KiB."""

HEARTBEAT_INTERVAL_S: Final = 2.0
"""Interval at which a sender repeats the open spans of a task."""

MIN_RUNNING_S: Final = 1.0
"""Age from which open spans are reported as running. Most tasks finish sooner."""

LINGER_S: Final = 60
"""Time after the end of a task during which its spans are still accepted."""

MAX_REPORTERS: Final = 64
"""Maximum number of peers that return spans for one task. Peer ids are free to create."""
