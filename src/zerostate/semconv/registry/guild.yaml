# Guild formation, membership and messaging.
file_format: definition/2

attributes:
  - key: guild.max_members
    type: int
    brief: The maximum number of members.
    stability: development
    examples: [5]
    annotations: {sensitivity: guild, constant: GUILD_MAX_MEMBERS}
  - key: guild.capabilities
    type: string[]
    brief: The capabilities required of members.
    stability: development
    examples: [[wasm, witness]]
    annotations: {sensitivity: guild, constant: GUILD_CAPABILITIES}
  - key: guild.epoch
    type: int
    brief: The guild key epoch, incremented on each join, leave and eviction.
    stability: development
    examples: [3]
    annotations: {sensitivity: guild, constant: GUILD_EPOCH}
  - key: guild.key.recipients
    type: int
    brief: The number of members for whom the key was wrapped.
    stability: development
    examples: [2]
    annotations: {sensitivity: guild, constant: GUILD_KEY_RECIPIENTS}
  - key: message.recipients
    type: int
    brief: The number of recipients of the message.
    stability: development
    examples: [1]
    annotations: {sensitivity: guild, constant: MESSAGE_RECIPIENTS}
  - key: leave.reason
    type:
      members:
        - {id: requested, value: requested, brief: The member requested to leave., stability: development}
        - {id: evicted, value: evicted, brief: The creator received no heartbeats from the member., stability: development}
        - {id: expired, value: expired, brief: The guild expired., stability: development}
        - {id: creator_lost, value: creator_lost, brief: The member lost contact with the creator., stability: development}
        - {id: forked, value: forked, brief: The creator signed two conflicting histories., stability: development}
    brief: The reason why the member left.
    stability: development
    annotations: {sensitivity: guild, constant: LEAVE_REASON}
  - key: dissolve.reason
    type:
      members:
        - {id: requested, value: requested, brief: The creator no longer needs the guild., stability: development}
        - {id: not_formed, value: not_formed, brief: Too few members joined in time., stability: development}
        - {id: expired, value: expired, brief: The guild expired., stability: development}
        - {id: failed, value: failed, brief: The creator could no longer maintain the guild., stability: development}
    brief: The reason why the guild was dissolved.
    stability: development
    annotations: {sensitivity: guild, constant: DISSOLVE_REASON}

spans:
  - type: guild.create
    name: {note: guild.create}
    kind: internal
    brief: Announce a guild and wait for enough members to join
    stability: development
    annotations: {constant: GUILD_CREATE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required, sampling_relevant: true}
      - {ref: guild.capabilities, requirement_level: required}
      - {ref: guild.max_members, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.join
    name: {note: guild.join}
    kind: internal
    brief: Join an announced guild
    stability: development
    annotations: {constant: GUILD_JOIN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - {ref: peer.id, brief: The guild's creator., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.leave
    name: {note: guild.leave}
    kind: internal
    brief: Leave a guild, or evict a member
    note: >-
      Recorded by the departing member, or by the creator on eviction. Unless the departure
      was requested, this is a separate trace, linked to the trace in which the peer created
      or joined the guild.
    stability: development
    annotations: {constant: GUILD_LEAVE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - {ref: leave.reason, requirement_level: required}
      - {ref: peer.id, brief: The departing member., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.dissolve
    name: {note: guild.dissolve}
    kind: internal
    brief: Dissolve a guild, on its creator
    note: >-
      When run in the background, for example after a task, this is a separate trace, linked
      to the trace that created the guild.
    stability: development
    annotations: {constant: GUILD_DISSOLVE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - {ref: dissolve.reason, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.key_exchange
    name: {note: guild.key_exchange}
    kind: internal
    brief: Generate a new guild key and wrap it for each member
    note: >-
      Recorded by the creator. The parent is `guild.create` during formation, and otherwise
      the span that changed the membership.
    stability: development
    annotations: {constant: GUILD_KEY_EXCHANGE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - ref: peer.id
        brief: The joining member that supplied its public key.
        requirement_level: {conditionally_required: A join triggered the key rotation.}
      - {ref: guild.epoch, requirement_level: required}
      - {ref: guild.key.recipients, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.send_message
    name: {note: guild.send_message}
    kind: internal
    brief: Send a message to one or all members of a guild
    stability: development
    annotations: {constant: GUILD_SEND_MESSAGE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - ref: peer.id
        brief: The recipient.
        requirement_level: {conditionally_required: The message has a single recipient.}
      - {ref: message.type, requirement_level: required}
      - {ref: message.recipients, requirement_level: required}
      - {ref: messaging.message.body.size, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.receive_message
    name: {note: guild.receive_message}
    kind: internal
    brief: Handle a guild message
    stability: development
    annotations: {constant: GUILD_RECEIVE_MESSAGE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - {ref: peer.id, brief: The message's author., requirement_level: required}
      - {ref: message.type, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: guild.heartbeat
    name: {note: guild.heartbeat}
    kind: internal
    brief: Send a heartbeat to the guild's creator
    note: A separate trace, linked to the trace in which the member joined.
    stability: development
    annotations: {constant: GUILD_HEARTBEAT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: guild.id, requirement_level: required}
      - {ref: peer.id, brief: The guild's creator., requirement_level: required}
      - ref_group: zerostate.outcome
