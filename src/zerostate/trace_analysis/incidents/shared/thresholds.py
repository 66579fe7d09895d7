"""The thresholds that decide whether telemetry has changed, each with its reason.

A docstring describes all constants since the previous empty line.
"""

from typing import Final

DAY_S: Final = 86_400

STEP_S: Final = 10
RESOLUTIONS_S: Final = (STEP_S, 60, 600, 3_600)
"""The step lengths at which the same test runs. Coarse steps find small and slow changes."""

WINDOW_STEPS: Final = (1, 2, 3, 4, 5, 6, 8, 12)
"""The tested windows. They count only steps with observations, up to `MAX_WINDOW_STEPS`."""

MAX_WINDOW_STEPS: Final = 40
BASELINE_STEPS: Final = 90
LOOKBACK_STEPS: Final = MAX_WINDOW_STEPS + BASELINE_STEPS
"""The longest window and its baseline. An alarm depends on no earlier step."""

MIN_BASELINE_STEPS: Final = 5
"""A process that has just started is still warming up, so its first seconds prove nothing."""

MIN_BASELINE: Final = 10
MIN_AFFECTED: Final = 3
"""The fewest observations in a baseline, and the fewest abnormal ones in a window."""

MIN_EVIDENCE: Final = 17.0
"""The log-likelihood ratio that opens a change; chance reaches it once in 100 million tests."""

MIN_RANGE_EVIDENCE: Final = 6.0
"""One test of a given time range needs less evidence than a search of all ranges."""

MIN_SHARE: Final = 0.05
"""The share of abnormal observations must rise by this much."""

MIN_RISK_RATIO: Final = 3
"""A share that is this many times another is a different state of affairs. It opens no change."""

CERTAIN_SHARE: Final = 0.5
"""A majority."""

MOST_SHARE: Final = 0.7
"""The share of requests that must fit a pattern, such as one host or one table. The others
are the usual stalls and failures. Half would not do, because a busy host reaches it at times."""

NEARLY_ALL_SHARE: Final = 0.9
"""The share from which something holds for every request, apart from strays."""

TAIL_QUANTILE: Final = 0.9
"""The quantile of healthy durations up to which a duration is usual."""

MIN_LASTING_FAILURE_SHARE: Final = 0.005
"""Over minutes, this share of failures uses the budget of a 99.9 % objective five times."""

MIN_LASTING_SLOW_SHARES: Final = {60: 0.15, 600: 0.5, 3_600: 0.5}
LASTING_SLOWDOWN_RATIO: Final = 3
"""Latency and its tail follow the daily load, so coarse steps need a larger change."""

MINOR_RATIO: Final = 10
"""A delay that is this much shorter than another is its side effect, or the usual noise."""

HARM_RATIO: Final = 4
MIN_HARM_S: Final = 0.25
"""A request is harmed if it takes this many times as long as usual, and this much longer, or is
noticeably slower by `MINOR_RATIO`. A busy host doubles or triples durations.
Harm that grows by this ratio is a new period, and its incident has worsened."""

STALL_S: Final = 1.0
MIN_ADDED_TIME_RATIO: Final = 0.5
"""A delay of `STALL_S` is a stall or a timeout, which neither load nor a warm-up excuses.
Any share of stalled observations matters if they add this much to the usual total time."""

MIN_REJECTED_SHARE: Final = 0.1
"""Clients cause most rejections themselves, so a few more of them mean nothing."""

MIN_SECONDS: Final = 5
"""Abnormal requests must cover this many seconds, because one pause delays many at once."""

MIN_LASTING_STEPS: Final = 3
"""Coarse steps are for lasting changes, and must not report a burst that fine ones ignore."""

MIN_REQUEST_SLOWDOWN: Final = 1.25
"""A delay matters only if it makes its requests this much slower."""

NOTICEABLE_S: Final = 0.1
MIN_LOST_RATIO: Final = 0.05
"""A delay that no user notices matters if it adds up to this many seconds per second."""

MIN_CALL_DELAY_S: Final = 0.005
"""A busy scheduler adds less than this to each call of a loop."""

WARM_UP_S: Final = 60
"""The time in which a new process may be slow while it fills its caches."""

LONG_WAIT_S: Final = 5.0
"""If usual requests last this long, they may be long polls or streams."""

MAX_ENDURED_WAITS: Final = 4
"""A service that still responds after this many long waits in a row has enough workers for them."""

HEAVY_TAIL_RATIO: Final = 3
"""Long durations whose 90th percentile is this far above the median depend on their
input, and consecutive ones are alike. They need this many times the evidence."""

QUIET_S: Final = 30
RECOVERY_EVIDENCE: Final = 3.0
PARTIAL_RECOVERY_EVIDENCE: Final = 5.0
"""A change ends after `QUIET_S` and this much evidence of health. A fault that affects a
small share of the requests has long pauses by chance, so it needs more."""

MAX_PAUSE_CHANCE: Final = 0.01
"""Failures and rejections instead end after `QUIET_S` and a run of successes. If the fault
continued, so long a run would have at most this probability."""

ADOPTION_S: Final = DAY_S
"""A slowdown that lasts this long becomes the baseline. Failures and outages never do."""

MAX_IDLE_S: Final = 300
"""An open change without observations for this long has no data."""

MIN_GAP_S: Final = 30
MIN_MISSED_SECONDS: Final = 20
"""The shortest gap, and how many of its seconds would normally have had a request.
Seconds are counted because requests come in bursts."""

MIN_GAP_RATIO: Final = 3
"""A gap must be this much longer than any in its baseline."""

MIN_PRESENCE_STEPS: Final = 6
MIN_SERVICE_PRESENCE_S: Final = 300
"""The traffic that must precede a gap. If only metrics or logs continue, it must have lasted
longer, because a developer's load test also ends while the program keeps running."""

SIGNS_S: Final = 60, 120
"""The time after the last request from which metrics or logs show life, and for how long they
are awaited. A program that is stopped exports them once more."""

MISSED_PERIODS: Final = 2.5
"""A periodic job has stopped when it has missed two runs."""


EXPORT_DELAY_S: Final = 7
"""The wait for new spans, which SDKs export every 5 s by default."""

IMMEDIATE_S: Final = 3
"""Events within this time of each other are simultaneous, and hardly a coincidence."""

ONSET_S: Final = 20
"""Symptoms of one cause start within this time of each other."""

AFTERMATH_S: Final = 60
"""Queues and retries make a symptom outlast its cause by up to this time."""

RECURRENCE_S: Final = 300
"""The same fault within this time is another episode of one incident."""

BASELINE_S: Final = 300
"""Explanations compare an incident with this time before it."""

EXPLAINED_S: Final = 600
EXPLAINED_REQUESTS: Final = 60
"""The spans of this time before and after the start of a change explain it, or those of
this many requests."""

MIN_FAILED_CHECKS: Final = 5
"""This many failed checks of a peer take about 10 s, which outlasts a reconnection."""
