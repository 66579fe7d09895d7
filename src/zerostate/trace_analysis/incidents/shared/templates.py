"""The wording of incidents: a template for each kind of fact.

A field has a format of `str.format` or of the module `facts`. ``{name:?text}`` inserts the
text if the value is true, and ``{name:^text}`` if it is not. A missing value is empty.

Stored incidents refer to kinds and fields, so these are never renamed or removed.
"""

from typing import Final

_SAMPLED: Final = "{is_sampled:?sampled }"
_TIMES: Final = "{time_s:time}{has_usual:? instead of {usual_s:time}}"
_MOSTLY: Final = "{step:?, mostly {step:short}}"
_ABOUT: Final = "{is_estimate:?about }"
_OBSERVED: Final = "{symptom}{stopped:?, and {stopped:names} stopped at the same time}"
_STATE: Final = (
    "{is_rejected:?rejected}{is_handled:^{is_failure:?failed}}"
    "{is_rejected:^{is_handled:?affected}{is_failure:^slow}}"
)
_FAILURES: Final = "{is_rejected:?rejections}{is_rejected:^failures}"

_SUBJECTS: Final = {
    "resource": "{name}{part:? ({part})}",
    "release": "{name} {versions:and}",
    "place": "{kind}{count:s} {names:and}",
    "shared_place": "{kind:title}{count:s} {name}",
    "name_resolution": "Name resolution",
    "owner": "{name}{instance:? instance {instance:short}}",
    "network": "The network of {name}",
    "queue": "The queue {name}",
    "broker": "The message broker",
    "pool": "{name}'s connection pool",
    "relay": "The relay{name:? {name}}",
    "connection": "The connection to {name}",
    "part": "Part of {subject}",
    "unnamed": "{system:^{is_plural:?Several}{is_plural:^A} {kind}{count:s}}{system}{caller:? of {caller}}",
}

_SYMPTOMS: Final = {
    "failure": "{step:short} failed{error:? with {error:error}}",
    "timeout": "it did not respond within {time_s:time}{calls:? over {calls} calls}, and {failure}",
    "rejection": "{operation} responded with {error}",
    "retried": "{operation} retried {step:short}, with {calls} calls instead of {usual}",
    "more_calls": "{operation} made {calls} calls instead of {usual}" + _MOSTLY,
    "slow_own_work": "{operation} spent "
    + _TIMES
    + " in its own code{step:?, mostly in {step:short}}",
    "slow_transit": "calls from {service} to {resource} spent "
    + _TIMES
    + " outside the server span",
    "slow_connection": "{operation} waited " + _TIMES + " for a connection",
    "slow_queue_wait": "messages waited " + _TIMES,
    "slow_request": "{operation} took " + _TIMES,
    "slow_call": "{operation} waited "
    + _TIMES
    + " for {calls} call{calls:s}"
    + _MOSTLY,
    "slow_step": "{operation} waited " + _TIMES + " for {step:short}",
    "slow_program": "by its own account, {program:short} ran for " + _TIMES + "{unit}",
    "slow_peer": "the calls of {service} to {server} took "
    + _TIMES
    + "{is_link:?, while programs ran there as fast as before}"
    "{is_own_link:?; most other executors were slow too, so the requester's own link or load is probably at fault}",
    "peer_failure": "{message}{first_state:?; at first it was {first_state}}"
    "{cut_off:?; this cut off {cut_off:names}}{is_stalled:?; tasks waited while none ran}",
    "affected_services": "it affected {names:names}",
    "no_work": "it did {has_strays:?almost }no background work",
    "no_requests": "it served {has_strays:?almost }no requests",
    "only_probes": "it served only health checks",
    "no_runs": "{operation} has stopped running every {period_s:time}",
    "nothing_consumed": "it consumed nothing from the queue{others:?s} {others:names}{others:? and }{name}",
    "kept_messages": "messages waited there up to {time_s:time}, while other instances worked",
    "workers_backlog": "messages waited up to {time_s:time} in the queue{count:s} {queues:and}",
    "backlog": "messages waited up to {time_s:time} for {consumers:and}",
    "new_error_log": 'it started to log "{template:short}"',
    "log_deviation": '{operation} {is_missing:?stopped}{is_missing:^started} logging "{template}"',
    "unfinished": "its requests started but did not end",
    "not_explained": "its spans could not be analysed",
    "no_spans": "no spans remain to show more",
}

_SUMMARIES: Final = {
    "lead": "{subject} {is_ongoing:?{count:has} been}{is_ongoing:^{count:was}} {state}"
    "{is_intermittent:? intermittently} for {is_minimum:?at least }{length_s:length}"
    "{slow_s:?, {is_amid:?during}{is_amid:^following} {slow_s:length} of delays}"
    "{before_s:?, following {before_s:length} of " + _FAILURES + "}{then}",
    "then_failing": ", and {is_ongoing:?{count:has} since been}{is_ongoing:^then}"
    " {is_rejected:?rejecting requests}{is_rejected:^failing}"
    " for {is_minimum:?at least }{length_s:length}",
    "then_backlog": ", and {is_ongoing:?has since been working}{is_ongoing:^then worked}"
    " off a backlog for {is_minimum:?at least }{length_s:length}",
    "later": "Later, {symptom}.",
    "predicate": "{is_ongoing:?{count:is}}{is_ongoing:^{count:was}} {state}"
    "{is_release:? after its deployment}{has_failures:?, with " + _FAILURES + "}",
    "state": "{is_partial:?partly }{state}{pressures:? under {pressures:and}}",
    "contention": "contention",
    "concurrency_limit": "a concurrency limit",
    "more_load": "more load",
    "detail": "{is_release:? after its deployment}: {is_latest:?lately, }" + _OBSERVED,
    "observation": "{is_latest:?Lately, }" + _OBSERVED,
    "pool_holders": " while {count}{count:^several} {operation} request{is_single:^s} ran{is_peak:? at a time}",
    "cut_off": "{names:?, which cut off {names:names}}",
    "at_first": " at first{recent_s:?, and lately {recent_s:time}}",
    "affected": "; " + _ABOUT + "{count:,} {noun}{count:s} {count:was} {state}.",
    "failed": "; "
    + _ABOUT
    + "{count:,} request{count:s} failed{or_rejected:? or {count:was} rejected}"
    "{slow:? and {slow:,} {slow:was} slow}.",
    "never_ended": "; " + _ABOUT + "{count:,} request{count:s} did not end.",
    "harm": "{is_estimate:?About }{count:,}{total:? of {total:,} {noun}{total:s}}{total:^ {noun}{count:s}}"
    "{has_jobs:? and jobs} {is_passive:?{count:was} }{state}{or_rejected:? or {count:was} rejected}"
    "{slow:?, and {slow:,} {slow:was} slow}"
    "{delayed:?, and {delayed:,} message{delayed:s} {delayed:was} delayed}"
    "{others:?, and {others:,} more {others:was} affected}.",
    "no_reason": "The underlying reason is unknown.",
    "reason": "{claim} ({proof})",
}

_MECHANISMS: Final = {
    "sentences": "{facts:each}",
    "by_deployment": "The change started with {place} and is confined to it.",
    "by_place": "The change is confined to the {place}.",
    "by_delayed_caller": "Its responses and its calls were late by the same time.",
    "by_saturation": "It lacked CPU time, which also lengthened the calls that it timed.",
    "by_name_resolution": "Calls to several addresses failed to resolve their names.",
    "by_cache_misses": "Requests that read the cache went on to query a database.",
    "by_more_calls": "The number of calls per request rose.",
    "by_stalled_caller": "Its calls to several callees slowed down at once, and only for it,"
    " so its event loop, CPU or network is at fault.",
    "by_general_slowdown": "Most parts of its requests slowed down together, which points to"
    " its process, its host or its network rather than to one callee.",
    "by_more_load": "It spent most of its time on the added requests of one route.",
    "by_stopped": "Its callers failed, and it recorded no span for their calls.",
    "by_hanging": "It served other requests, but these calls timed out without a server span.",
    "by_stopped_part": "{name} finished no request, while the others finished {count:,}.",
    "by_silence": "Its requests stopped while other telemetry continued.",
    "by_contention": "A call takes {usual_s:time} alone and {added_s:time} more for each other call in flight.",
    "by_blocked": "Calls that started at different times ended together, as after a lock or a pause.",
    "by_limit": "{service} handled at most {limit} at a time while others waited"
    "{operation:?, and spent {share:percent} of that time on {operation}}.",
    "by_rate": "The rate rose from {usual:.3g} to {rate:.3g} {noun} per second.",
    "by_no_consumer": "Messages were sent, but no consumer started.",
    "by_idle_consumer": "No consumer started for {idle_s:.0f} s.",
    "by_pool": "Requests waited for a connection to {resource}, whose queries were not slow.",
}

_REASONS: Final = {
    "condition": "{is_flag:?the flag }{key:short} {operator} {values:or}",
    "shared_value": "The affected requests have {condition}{service:? in {service}}",
    "shared_version": "The affected requests pass through version {versions:or} of {service}",
    "served_by": "The affected requests were served by {place}",
    "cache_misses": "Lookups in {cache} miss, and their requests query {resource}",
    "unresolved": "Name resolution failed for {count} addresses",
    "blocker": "Calls waited behind {step:short} from {service}",
    "table": "Requests waited for queries of the table{count:s} {tables:and}",
    "exception": "The root exception is {error:error}",
    "dependency": "The error names the address of {name}",
    "driver": "The error was raised by the driver of {name}",
    "broker_client": "The error was raised by the broker's client, {package:short}",
    "job": "{operation:short} occupied the workers, so messages waited up to {time_s:time}",
    "line": "The added time is spent at {location:short}{source:?: {source}}",
    "log": '{service:?{service} logged}{service:^Kubernetes reported} "{message:error}"{error:? with {error:error}}',
    "peer": "The requester recorded: {message:short}",
    "poison_message": "One message, {name:short}{name:^at offset {offset:short}}, fails on every delivery",
    "blocked_partition": "One message blocks partition {partition:short} at offset {offset:short}",
    "dead_letters": "The failed messages went to {queue:short}",
    "restarts": "{service} went down and restarted {count} times",
    "retries": "Retries by {callers:names} multiplied the load on {server}",
    "saturated_cpu_throttling": "The CPU limit throttled {owner}",
    "saturated_garbage_collection": "Garbage collection stalled {owner}",
    "saturated_restarts": "The container of {owner} restarted",
    "saturated_disk": "A disk of {owner} was saturated",
    "saturated_connection_pool": "The connection pool of {owner} was exhausted",
    "saturated_cpu": "{owner} was bound by its CPU",
    "saturated_event_loop": "The event loop of {owner} was blocked",
    "saturated_host_cpu": "The CPU of {owner} was saturated",
    "saturated_memory": "The memory of {owner} filled up",
    "saturated_threads": "Threads piled up in {owner}",
    "surge": "Requests with {condition} surged",
    "route": "More requests to {operation:short} kept {service} busy",
    "client": "Requests with {condition} kept {service} busy",
    "path": "The affected requests ask for {path:short}",
}

_PROOFS: Final = {
    "contrast": "{hits:,} of {size:,} "
    + _SAMPLED
    + _STATE
    + " {are_jobs:?jobs}{are_jobs:^requests}, and {other_hits:,} of {others:,} {are_others_sampled:?sampled }"
    "{is_against_past:?earlier ones}{is_against_past:^others}",
    "dead_letter_count": "{count:,} sent by failed jobs",
    "of_failed": "{hits:,} of {size:,} "
    + _SAMPLED
    + "{is_handled:?affected}{is_handled:^{is_rejected:?rejected}{is_rejected:^failed}} {noun}",
    "second_exception": "{proof}; {hits:,} others have {error:short}",
    "of_failures": "{hits:,} of {size:,} failures",
    "of_failed_attempts": "{hits:,} of {size:,} failed {are_checks:?checks of the peer}{are_checks:^attempts}",
    "of_records": "{hits:,} of the first {size:,} records",
    "of_unanswered": "{hits:,} of {size:,} "
    + _SAMPLED
    + "requests that no service behind {service} recorded",
    "misses": "{hits:,} of {size:,} "
    + _SAMPLED
    + "{operation} requests, instead of {other_hits:,} of {others:,}",
    "calls_from": "{count:,} calls from {services:names}",
    "in_requests": "in {count:,} " + _SAMPLED + "request{count:s} of {services:names}",
    "released_calls": "it ran for {time_s:time}, and {hits:,} of {size:,} "
    + _SAMPLED
    + "slow calls ended with it",
    "database_time": "{share:least} of the {time_s:time} that {count:,} "
    + _SAMPLED
    + "slow requests spent in the database",
    "line_time": "about {time_s:time} per request{usual_s:? instead of {usual_s:time}}"
    "{usual_s:^, and in no sample of the healthy ones}",
    "at_onset": "{lead_s:?{lead_s} s before}{lead_s:^at} the start, and not earlier",
    "records": "{is_minimum:?at least }{count:,} record{count:s}"
    "{hits:?, {hits:,} of them in affected traces}{lacks_usual:^, and {usual:,} {is_recent:?shortly }before}",
    "increase": "{metric} rose by {count:.0f}",
    "level": "{label} {value}{usual:?, instead of {usual}}",
    "in_share": "{value:share}",
    "in_bytes": "{value:megabytes}",
    "in_cores": "{value:about} cores",
    "in_seconds": "{value:time}",
    "in_count": "{value:,.0f}",
    "gaps": "calls failed between each process and the next",
    "calls_per_request": "{calls:.1f} calls per request instead of {usual:.1f}",
    "rates": "about {rate:about} per second instead of {usual:about}, of {total:about} in all",
    "route_time": "{count:,} "
    + _SAMPLED
    + "requests took {share:percent} of its time, instead of {usual:percent}",
    "job_time": "{count:,} "
    + _SAMPLED
    + "job{count:s} took {share:percent} of their time, instead of {usual:percent}",
    "of_instances": "{hits:,} of {size:,} late messages, and none of the {others:,} jobs that began meanwhile",
    "client_time": "{count:,} requests took {share:least} of its time, and none of {others:,} sampled earlier ones has that value",
}

TEMPLATES: Final = _SUBJECTS | _SYMPTOMS | _SUMMARIES | _MECHANISMS | _REASONS | _PROOFS
