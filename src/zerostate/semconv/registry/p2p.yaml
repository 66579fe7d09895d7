# Connections and messages between peers.
file_format: definition/2

attributes:
  - key: message.type
    type:
      members:
        - {id: guild_announce, value: guild_announce, stability: development}
        - {id: guild_dissolve, value: guild_dissolve, stability: development}
        - {id: guild_join, value: guild_join, stability: development}
        - {id: guild_leave, value: guild_leave, stability: development}
        - {id: guild_update, value: guild_update, stability: development}
        - {id: guild_heartbeat, value: guild_heartbeat, stability: development}
        - {id: task_offer, value: task_offer, stability: development}
        - {id: task_bid, value: task_bid, stability: development}
        - {id: task_request, value: task_request, stability: development}
        - {id: task_accept, value: task_accept, stability: development}
        - {id: task_result, value: task_result, stability: development}
        - {id: task_cancel, value: task_cancel, stability: development}
        - {id: receipt_witness, value: receipt_witness, stability: development}
        - {id: channel_open, value: channel_open, stability: development}
        - {id: payment_update, value: payment_update, stability: development}
        - {id: channel_funded, value: channel_funded, stability: development}
        - {id: channel_close, value: channel_close, stability: development}
        - {id: channel_withdraw, value: channel_withdraw, stability: development}
        - {id: channel_request, value: channel_request, stability: development}
        - {id: channel_sync, value: channel_sync, stability: development}
    brief: The message type. Peers reject messages of unknown types.
    stability: development
    annotations: {sensitivity: public, constant: MESSAGE_TYPE}
  - key: connection.close_reason
    type:
      members:
        - {id: local, value: local, brief: This peer closed the connection., stability: development}
        - {id: watchdog, value: watchdog, brief: The remote peer stopped responding., stability: development}
        - {id: remote, value: remote, brief: The remote peer or the network closed the connection., stability: development}
        - {id: banned, value: banned, brief: This peer banned the remote peer., stability: development}
    brief: The reason why the connection was closed.
    stability: development
    annotations: {sensitivity: public, constant: CONNECTION_CLOSE_REASON}
  - key: connection.stood_s
    type: double
    brief: The duration of the connection, in seconds.
    stability: development
    examples: [3.25]
    annotations: {sensitivity: public, constant: CONNECTION_STOOD_S}
  - key: relay.direction
    type:
      members:
        - {id: reserve, value: reserve, brief: This peer requests a relay reservation., stability: development}
        - {id: dial, value: dial, brief: This peer dials another through a relay., stability: development}
        - {id: accept, value: accept, brief: Another peer connects to this one through a relay., stability: development}
        - {id: forward, value: forward, brief: This peer is the relay between two others., stability: development}
    brief: This peer's role in the relayed connection.
    stability: development
    annotations: {sensitivity: public, constant: RELAY_DIRECTION}
  - key: relay.src_peer
    type: string
    brief: The initiating peer; reported by the relay until the handshake completes.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: RELAY_SOURCE}
  - key: relay.dst_peer
    type: string
    brief: The destination peer; for a reservation, the relay.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: RELAY_DESTINATION}
  - key: relay.peer.id
    type: string
    brief: The relay's peer id.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: RELAY_VIA}
  - key: gossip.sequence
    type: int
    brief: The message's sequence number per author and topic, starting at 1.
    stability: development
    examples: [17]
    annotations: {sensitivity: public, constant: GOSSIP_SEQUENCE}
  - key: gossip.forwarder.peer.id
    type: string
    brief: The neighbour that forwarded the message.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: GOSSIP_FORWARDER}
  - key: gossip.skewed_latency_ns
    type: int
    brief: Nanoseconds since the author signed the message. Includes clock skew, so it may be negative.
    stability: development
    examples: [8300000]
    annotations: {sensitivity: public, constant: GOSSIP_SKEWED_LATENCY_NS}
  - key: message.attempt
    type: int
    brief: The attempt number, starting at 2 for the first retry.
    stability: development
    examples: [2]
    annotations: {sensitivity: public, constant: MESSAGE_ATTEMPT}
  - key: dht.operation
    type:
      members:
        - {id: put, value: put, stability: development}
        - {id: get, value: get, stability: development}
        - {id: find_peer, value: find_peer, stability: development}
    brief: The operation on the distributed hash table.
    stability: development
    annotations: {sensitivity: public, constant: DHT_OPERATION}
  - key: dht.key
    type: string
    brief: The DHT key; for a peer lookup, the peer id.
    stability: development
    examples: [/zerostate/peer/12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5/status]
    annotations: {sensitivity: guild, constant: DHT_KEY}
  - key: dht.record
    type:
      members:
        - {id: value, value: value, brief: A signed value; one per key., stability: development}
        - {id: provider, value: provider, brief: A provider of the key; any number per key., stability: development}
    brief: The type of the DHT record.
    stability: development
    annotations: {sensitivity: public, constant: DHT_RECORD}
  - key: dht.peers
    type: int
    brief: >-
      The number of other peers that store the value or provider record; for a provider
      lookup, the number of providers found.
    stability: development
    examples: [6]
    annotations: {sensitivity: public, constant: DHT_PEERS}
  - key: dht.found
    type: boolean
    brief: Whether the lookup returned a result.
    stability: development
    annotations: {sensitivity: public, constant: DHT_FOUND}
  - key: gossip.peers
    type: int
    brief: The number of neighbours for which the message was queued.
    stability: development
    examples: [6]
    annotations: {sensitivity: public, constant: GOSSIP_PEERS}
  - key: p2p.health.is_report
    type: boolean
    brief: Whether a periodic check reports that the connection is still open, which exempts it from sampling.
    stability: development
    annotations: {sensitivity: public, constant: HEALTH_IS_REPORT}
  - key: p2p.peer.is_duplicated
    type: boolean
    brief: Whether several running processes use the remote peer's identity.
    stability: development
    annotations: {sensitivity: guild, constant: PEER_IS_DUPLICATED}
  - key: p2p.round_trip_ns
    type: int
    brief: The round-trip time of a ping, in nanoseconds.
    stability: development
    examples: [412000]
    annotations: {sensitivity: public, constant: ROUND_TRIP_NS}
  - key: p2p.clock.offset_ns
    type: int
    brief: The remote peer's reported clock minus the local clock, in nanoseconds.
    stability: development
    examples: [-1250000]
    annotations: {sensitivity: public, constant: CLOCK_OFFSET_NS}
  - key: p2p.clock.error_ns
    type: int
    brief: The true offset is within this many nanoseconds of `p2p.clock.offset_ns`.
    stability: development
    examples: [208000]
    annotations: {sensitivity: public, constant: CLOCK_ERROR_NS}

attribute_groups:
  - id: zerostate.message
    visibility: internal
    attributes:
      - ref: messaging.system
        brief: Always `libp2p`, a custom value, which the convention allows.
        requirement_level: required
        examples: [libp2p]
        annotations: {sensitivity: public, constant: MESSAGING_SYSTEM, type: string}
      - {ref: message.type, requirement_level: required, sampling_relevant: true}
      - ref: messaging.message.body.size
        brief: Size of the message's body, in bytes.
        requirement_level: required
        examples: [1024]
        annotations: {sensitivity: public, constant: MESSAGING_BODY_SIZE, type: int}
      - ref: messaging.message.id
        brief: The message id (32 hex digits), chosen and signed by the author.
        requirement_level: {conditionally_required: The message id has been assigned.}
        examples: ["9e107d9d372bb6826bd81d3542a419d6"]
        annotations: {sensitivity: guild, constant: MESSAGING_MESSAGE_ID, type: string}
  - id: zerostate.operation
    visibility: internal
    attributes:
      - ref: messaging.operation.name
        brief: The ZeroState name of the messaging operation.
        requirement_level: required
        examples: [request, handle, publish, deliver]
        annotations: {sensitivity: public, constant: MESSAGING_OPERATION_NAME, type: string}
      - ref: messaging.operation.type
        brief: The OpenTelemetry type of the messaging operation.
        requirement_level: required
        examples: [send, process]
        annotations: {sensitivity: public, constant: MESSAGING_OPERATION_TYPE, type: string}
  - id: zerostate.topic
    visibility: internal
    attributes:
      - ref: messaging.destination.name
        brief: The gossip topic.
        requirement_level: required
        examples: [zerostate/guilds/1]
        annotations: {sensitivity: guild, constant: MESSAGING_DESTINATION_NAME, type: string}
      - {ref: gossip.sequence, requirement_level: required}

events:
  - name: message.sent_again
    brief: The request was retried after a failed attempt.
    note: Recorded on `p2p.message.client`.
    stability: development
    annotations: {constant: EVENT_MESSAGE_SENT_AGAIN}
    attributes:
      - {ref: message.attempt, requirement_level: required}
      - ref: error.type
        brief: The error code of the previous attempt.
        requirement_level: required

spans:
  - type: p2p.connection.establish
    name: {note: p2p.connection.establish}
    kind: internal
    brief: Dial a peer and secure the connection
    stability: development
    annotations: {constant: P2P_CONNECTION_ESTABLISH}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, requirement_level: required}
      - {ref: peer.name, requirement_level: recommended}
      - ref: network.transport
        brief: Currently always `tcp`.
        requirement_level: required
        examples: [tcp]
        annotations: {sensitivity: public, constant: NETWORK_TRANSPORT, type: string}
      - ref: network.peer.address
        brief: The dialled IP address; for a relayed connection, the relay's.
        requirement_level: required
        examples: ["192.0.2.7"]
        annotations: {sensitivity: private, constant: NETWORK_PEER_ADDRESS, type: string}
      - ref: zerostate.background
        requirement_level: {conditionally_required: "The dial is an automatic retry."}
        sampling_relevant: true
      - ref_group: zerostate.outcome
  - type: p2p.health_check
    name: {note: p2p.health_check}
    kind: internal
    brief: Ping a connected peer and estimate the clock offset
    stability: development
    annotations: {constant: P2P_HEALTH_CHECK}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, requirement_level: required}
      - ref: zerostate.background
        requirement_level: {conditionally_required: "The check is periodic, not the initial check or a requested one."}
        sampling_relevant: true
      - {ref: p2p.health.is_report, requirement_level: {conditionally_required: It is true.}, sampling_relevant: true}
      - {ref: p2p.peer.is_duplicated, requirement_level: {conditionally_required: It is true.}}
      - {ref: peer.name, requirement_level: recommended}
      - ref: connection.stood_s
        brief: The age of the connection, in seconds.
        requirement_level: {conditionally_required: The peer is connected.}
      - ref: relay.peer.id
        requirement_level: {conditionally_required: The connection is relayed.}
      - ref: p2p.round_trip_ns
        requirement_level: {conditionally_required: The peer responded.}
      - ref: p2p.clock.offset_ns
        requirement_level: {conditionally_required: The peer reported its time.}
      - ref: p2p.clock.error_ns
        requirement_level: {conditionally_required: The peer reported its time.}
      - ref_group: zerostate.outcome
  - type: p2p.dht
    name: {note: "p2p.dht.{operation}"}
    kind: internal
    brief: Store or look up a record in the distributed hash table
    note: "`{operation}` is the value of `dht.operation`. One lookup queries many peers."
    stability: development
    annotations: {constant: P2P_DHT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: dht.operation, requirement_level: required}
      - {ref: dht.key, requirement_level: required}
      - ref: dht.record
        requirement_level: {conditionally_required: The operation is not `find_peer`.}
      - ref: dht.peers
        requirement_level: {conditionally_required: The operation is not `find_peer`.}
      - ref: dht.found
        requirement_level: {conditionally_required: The operation is a lookup.}
      - ref: zerostate.background
        requirement_level: {conditionally_required: "The operation is periodic DHT maintenance."}
        sampling_relevant: true
      - ref_group: zerostate.outcome
  - type: p2p.connection.close
    name: {note: p2p.connection.close}
    kind: internal
    brief: Close the connection to a peer and abort its pending requests
    note: A separate trace, unless this peer closed the connection within a sampled trace.
    stability: development
    annotations: {constant: P2P_CONNECTION_CLOSE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, requirement_level: required}
      - {ref: peer.name, requirement_level: recommended}
      - {ref: connection.close_reason, requirement_level: required}
      - {ref: connection.stood_s, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: p2p.relay
    name: {note: p2p.relay}
    kind: internal
    brief: Use a relay, or act as one
    note: Accepted and forwarded connections are separate traces. A relay sees which peers are connected, but neither content nor trace context.
    stability: development
    annotations: {constant: P2P_RELAY}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: relay.direction, requirement_level: required}
      - {ref: relay.src_peer, requirement_level: required}
      - {ref: relay.dst_peer, requirement_level: required}
      - {ref: relay.peer.id, requirement_level: required}
      - ref: zerostate.background
        requirement_level: {conditionally_required: "The reservation is a retry or a renewal."}
        sampling_relevant: true
      - ref_group: zerostate.outcome
  - type: p2p.message
    name: {note: "p2p.message.{type}"}
    kind: internal
    brief: Publish a gossip message, or handle one
    note: "`{type}` is the value of `message.type`."
    stability: development
    annotations: {constant: P2P_MESSAGE}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.message
      - ref_group: zerostate.outcome
  - type: p2p.message.client
    name: {note: "p2p.message.{type}"}
    kind: client
    brief: Send a request on a direct stream and wait for the reply
    note: "`{type}` is the value of `message.type`."
    stability: development
    annotations: {constant: P2P_MESSAGE_CLIENT}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.message
      - ref_group: zerostate.operation
      - {ref: peer.id, brief: The recipient., requirement_level: required}
      - {ref: peer.name, requirement_level: recommended}
      - ref: relay.peer.id
        requirement_level: {conditionally_required: The connection is relayed.}
      - ref_group: zerostate.outcome
  - type: p2p.message.server
    name: {note: "p2p.message.{type}"}
    kind: server
    brief: Handle a request on a direct stream
    note: "`{type}` is the value of `message.type`."
    stability: development
    annotations: {constant: P2P_MESSAGE_SERVER}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.message
      - ref_group: zerostate.operation
      - {ref: peer.id, brief: The peer that signed the message., requirement_level: required}
      - ref: peer.shares_spans
        requirement_level: {conditionally_required: The peer does not return the parent span.}
      - ref_group: zerostate.outcome
  - type: p2p.gossip.publish
    name: {note: p2p.gossip.publish}
    kind: producer
    brief: Publish a message to the gossip mesh
    stability: development
    annotations: {constant: P2P_GOSSIP_PUBLISH}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.message
      - ref_group: zerostate.operation
      - ref_group: zerostate.topic
      - ref: peer.id
        brief: The recipient.
        requirement_level: {conditionally_required: The message has a single recipient.}
      - {ref: gossip.peers, requirement_level: recommended}
      - ref_group: zerostate.outcome
  - type: p2p.gossip.deliver
    name: {note: p2p.gossip.deliver}
    kind: consumer
    brief: Receive a message from the gossip mesh
    stability: development
    annotations: {constant: P2P_GOSSIP_DELIVER}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.message
      - ref_group: zerostate.operation
      - ref_group: zerostate.topic
      - {ref: peer.id, brief: The peer that signed the message., requirement_level: required}
      - {ref: gossip.forwarder.peer.id, requirement_level: required}
      - {ref: gossip.skewed_latency_ns, requirement_level: required}
      - ref_group: zerostate.outcome
