# Attributes shared by all layers.
file_format: definition/2

attributes:
  - key: peer.id
    type: string
    brief: The libp2p id of the remote peer. On a resource, the id of the local peer.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: PEER_ID}
  - key: peer.name
    type: string
    brief: The name of the remote peer in the roster of a private group, or else in the spans that it has returned.
    stability: development
    examples: [laptop]
    annotations: {sensitivity: guild, constant: PEER_NAME}
  - key: peer.shares_spans
    type: boolean
    brief: >-
      Set to false by a task's requester if the remote peer does not return the parent span.
    stability: development
    annotations: {sensitivity: public, constant: PEER_SHARES_SPANS}
  - key: zerostate.reported.by
    type: string
    brief: The peer that signed these spans and returned them to the requester, which exported them.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: REPORTED_BY}
  - key: zerostate.reported.clock_offset_ns
    type: int
    brief: The peer's clock minus the requester's. The requester subtracted it from all timestamps.
    stability: development
    examples: [5000012000]
    annotations: {sensitivity: public, constant: REPORTED_CLOCK_OFFSET_NS}
  - key: zerostate.reported.omitted_spans
    type: int
    brief: The number of the task's spans that the peer had omitted, because of a limit or a failed send.
    stability: development
    examples: [12]
    annotations: {sensitivity: public, constant: REPORTED_OMITTED_SPANS}
  - key: zerostate.reported.unfinished
    type: boolean
    brief: The span was still open when its requester stopped or lost the peer, and ends at the peer's last report.
    stability: development
    annotations: {sensitivity: public, constant: REPORTED_UNFINISHED}
  - key: guild.id
    type: string
    brief: The guild id.
    stability: development
    examples: ["5b0c2f4e9d7a4c1f8e3b6a5d4c3b2a19"]
    annotations: {sensitivity: guild, constant: GUILD_ID}
  - key: task.id
    type: string
    brief: The task id.
    stability: development
    examples: ["8f14e45fceea467a9575d2f5e4a1b3c7"]
    annotations: {sensitivity: guild, constant: TASK_ID}
  - key: channel.id
    type: string
    brief: The payment channel id.
    stability: development
    examples: ["0x9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"]
    annotations: {sensitivity: guild, constant: CHANNEL_ID}
  - key: zerostate.cancelled
    type: boolean
    brief: The operation was cancelled. A cancelled span is not an error.
    stability: development
    annotations: {sensitivity: public, constant: CANCELLED}
  - key: zerostate.background
    type: boolean
    brief: >-
      The span was started by a timer, not by a request. Such root spans have a separate
      sampling rate.
    stability: development
    annotations: {sensitivity: public, constant: BACKGROUND}
  - key: zerostate.link.author
    type: string
    brief: The id of the peer that signed the linked span context.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: LINK_AUTHOR}
  - key: zerostate.link.trust
    type:
      members:
        - {id: own, value: own, brief: The context originates from this peer., stability: development}
        - {id: known, value: known, brief: A trusted peer; the message was addressed to another peer., stability: development}
        - {id: counterpart, value: counterpart, brief: A channel counterparty; the message was addressed to another peer., stability: development}
        - {id: member, value: member, brief: A fellow guild member; the message delivered a task or was addressed to another peer., stability: development}
        - {id: stranger, value: stranger, brief: An unknown peer., stability: development}
    brief: This peer's trust level for the author of the linked context.
    stability: development
    annotations: {sensitivity: public, constant: LINK_TRUST}

attribute_groups:
  - id: zerostate.outcome
    visibility: internal
    attributes:
      - ref: error.type
        brief: The error code, from `zerostate.errors`.
        requirement_level: {conditionally_required: The operation failed.}
        examples: [peer_lost, trap]
        annotations: {sensitivity: public, constant: ERROR_TYPE, type: string}
      - ref: zerostate.cancelled
        requirement_level: {conditionally_required: The operation was cancelled.}
  - id: zerostate.reported
    visibility: public
    brief: Resource attributes of the spans that a peer returned to a task's requester.
    stability: development
    attributes:
      - {ref: zerostate.reported.by, requirement_level: required}
      - ref: zerostate.reported.clock_offset_ns
        requirement_level: {conditionally_required: The offset exceeds its error bound.}
      - ref: zerostate.reported.omitted_spans
        requirement_level: {conditionally_required: Spans were omitted.}
      - ref: zerostate.reported.unfinished
        requirement_level: {conditionally_required: The span had not ended.}
  - id: zerostate.link
    visibility: public
    brief: Attributes of a link to the span that sent a message, or paid for or checked a task.
    stability: development
    attributes:
      - ref: task.id
        requirement_level: {conditionally_required: The link is to a task's payment.}
      - ref: zerostate.link.author
        requirement_level: {conditionally_required: Another peer signed the context.}
      - ref: zerostate.link.trust
        requirement_level: required

event_refinements:
  - id: zerostate.exception
    ref: exception
    brief: The exception that caused the span to fail.
    attributes:
      - ref: exception.type
        brief: The exception class.
        requirement_level: required
        examples: [zerostate.errors.PeerLostError]
        annotations: {sensitivity: public, type: string}
      - ref: exception.message
        brief: The exception message. Known secret patterns are redacted before export.
        requirement_level: required
        examples: [no answer within 2.0 s]
        annotations: {sensitivity: guild, type: string}
      - ref: exception.stacktrace
        brief: The stack trace. Known secret patterns are redacted before export.
        requirement_level: recommended
        examples: ["Traceback (most recent call last): ..."]
        annotations: {sensitivity: private, type: string}
      - ref: exception.escaped
        brief: Set by the OpenTelemetry SDK; deprecated upstream.
        requirement_level: opt_in
        examples: ["False"]
        annotations: {sensitivity: public, type: string}

entities:
  - type: zerostate.peer
    brief: A peer process in the network.
    stability: development
    identity:
      - ref: peer.id
    description:
      - ref: service.name
        brief: The peer's role, as configured by its operator.
        examples: [executor-1]
        annotations: {sensitivity: public, type: string}
      - ref: service.namespace
        brief: The namespace of all peers, unless the operator sets another.
        examples: [zerostate]
        annotations: {sensitivity: public, type: string}
      - ref: service.version
        brief: The ZeroState version.
        examples: ["0.1.0"]
        annotations: {sensitivity: public, type: string}
      - ref: service.instance.id
        brief: The peer id, or a random id in programs that are not peers.
        examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
        annotations: {sensitivity: guild, type: string}
