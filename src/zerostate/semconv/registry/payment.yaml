# Payment channels. Spans record only the amount and nonce of each payment, and never
# balances, deposits, withdrawals or keys.
file_format: definition/2

attributes:
  - key: payment.amount
    type: int
    brief: The amount paid, in the smallest currency unit.
    stability: development
    examples: [1250]
    annotations: {sensitivity: guild, constant: PAYMENT_AMOUNT}
  - key: payment.nonce
    type: int
    brief: The sequence number of the channel state.
    stability: development
    examples: [3]
    annotations: {sensitivity: guild, constant: PAYMENT_NONCE}
  - key: payment.verified
    type: boolean
    brief: Whether this peer verified the payment's signatures, amounts and terms.
    stability: development
    annotations: {sensitivity: public, constant: PAYMENT_VERIFIED}
  - key: receipt.verified
    type: boolean
    brief: Whether this peer verified the receipt's signature and contents.
    stability: development
    annotations: {sensitivity: public, constant: RECEIPT_VERIFIED}
  - key: signature.scheme
    type: string
    brief: The signature scheme of channel states.
    stability: development
    examples: [eip712-secp256k1]
    annotations: {sensitivity: public, constant: SIGNATURE_SCHEME}
  - key: payment.state.signed
    type: any
    brief: The serialised co-signed state (at most 4 KiB).
    stability: development
    annotations: {sensitivity: evidence, constant: PAYMENT_STATE_BYTES, type: bytes}
  - key: payment.closing_nonce
    type: int
    brief: The nonce of the state with which the counterparty is closing the channel.
    stability: development
    examples: [2]
    annotations: {sensitivity: guild, constant: PAYMENT_CLOSING_NONCE}
  - key: payment.cooperative
    type: boolean
    brief: Whether both parties signed the close, which skips the challenge window.
    stability: development
    annotations: {sensitivity: public, constant: PAYMENT_COOPERATIVE}
  - key: payment.settled_payments
    type: int
    brief: The number of payments that the span settles. It links to the span of each.
    stability: development
    examples: [17]
    annotations: {sensitivity: guild, constant: PAYMENT_SETTLED_PAYMENTS}
  - key: payment.chain.operation
    type:
      members:
        - {id: open_channel, value: open_channel, brief: Lock the payer's deposit., stability: development}
        - {id: deposit, value: deposit, brief: Increase this party's deposit., stability: development}
        - {id: withdraw, value: withdraw, brief: Pay out a co-signed partial amount., stability: development}
        - {id: close, value: close, brief: Settle with a co-signed final state., stability: development}
        - {id: start_close, value: start_close, brief: Start a unilateral close., stability: development}
        - {id: challenge, value: challenge, brief: Challenge a unilateral close with a newer state., stability: development}
        - {id: settle, value: settle, brief: Finalise a unilateral close after the challenge window., stability: development}
        - {id: claim, value: claim, brief: Collect the funds owed to this party., stability: development}
    brief: The channel contract operation.
    stability: development
    annotations: {sensitivity: public, constant: PAYMENT_CHAIN_OPERATION}
  - key: payment.chain.id
    type: int
    brief: The chain id.
    stability: development
    examples: [31337]
    annotations: {sensitivity: public, constant: PAYMENT_CHAIN_ID}
  - key: payment.tx_hash
    type: string
    brief: The transaction hash.
    stability: development
    examples: ["0x2b0d8a1f4c6e93b7d5a0f1e2c3b4a5968778695a4b3c2d1e0f9e8d7c6b5a4938"]
    annotations: {sensitivity: guild, constant: PAYMENT_TX_HASH}
  - key: payment.block_number
    type: int
    brief: The number of the block that contains the transaction.
    stability: development
    examples: [1201]
    annotations: {sensitivity: guild, constant: PAYMENT_BLOCK_NUMBER}
  - key: payment.gas_used
    type: int
    brief: The gas used by the transaction.
    stability: development
    examples: [66600]
    annotations: {sensitivity: public, constant: PAYMENT_GAS_USED}

events:
  - name: payment.state
    brief: A co-signed channel state that can be verified independently.
    note: >-
      Recorded on `payment.transaction` and `payment.channel.update`. A state that pays for
      several tasks contains all of their ids, receipt hashes and amounts, and the payee
      also records it on the `payment.verify` span of each task after the first.
    stability: development
    annotations: {constant: EVENT_PAYMENT_STATE}
    attributes:
      - {ref: payment.state.signed, requirement_level: required}
      - {ref: payment.nonce, requirement_level: required}

spans:
  - type: payment.flow
    name: {note: payment.flow}
    kind: internal
    brief: Pay for one task
    stability: development
    annotations: {constant: PAYMENT_FLOW}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required}
      - {ref: peer.id, brief: The payee., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.channel.open
    name: {note: payment.channel.open}
    kind: internal
    brief: Open a channel with a counterparty
    stability: development
    annotations: {constant: PAYMENT_CHANNEL_OPEN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: peer.id, brief: The counterparty., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.channel.update
    name: {note: payment.channel.update}
    kind: internal
    brief: Store a new channel state and counter-sign it
    stability: development
    annotations: {constant: PAYMENT_CHANNEL_UPDATE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: payment.nonce, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.transaction
    name: {note: payment.transaction}
    kind: internal
    brief: Pay an amount on a channel
    note: >-
      One span per task. If a channel state pays for several tasks, each has this span in
      its own trace, starting when it started to wait for the channel, and all carry the same
      state and nonce. The message to the payee is a child of the first task's span.
    stability: development
    annotations: {constant: PAYMENT_TRANSACTION}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: task.id, requirement_level: required}
      - {ref: payment.amount, requirement_level: required}
      - ref: payment.nonce
        requirement_level: {conditionally_required: The paying state is known.}
      - ref_group: zerostate.outcome
  - type: payment.verify
    name: {note: payment.verify}
    kind: internal
    brief: Verify a payment against the receipt, the terms and the signatures
    note: >-
      On the payee, the parent is the message span. For each additional task paid by the
      same state, the parent is that task's `payment.transaction`.
    stability: development
    annotations: {constant: PAYMENT_VERIFY}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: task.id, requirement_level: required}
      - ref: payment.verified
        requirement_level: {conditionally_required: Verification completed.}
      - ref: receipt.verified
        requirement_level: {conditionally_required: The receipt was checked.}
      - ref_group: zerostate.outcome
  - type: payment.signature.sign
    name: {note: payment.signature.sign}
    kind: internal
    brief: Sign a channel state
    stability: development
    annotations: {constant: PAYMENT_SIGN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: signature.scheme, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.signature.verify
    name: {note: payment.signature.verify}
    kind: internal
    brief: Verify a signature
    stability: development
    annotations: {constant: PAYMENT_SIGNATURE_VERIFY}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: signature.scheme, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.channel.withdraw
    name: {note: payment.channel.withdraw}
    kind: internal
    brief: Withdraw part of the balance without closing the channel
    stability: development
    annotations: {constant: PAYMENT_CHANNEL_WITHDRAW}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: peer.id, brief: The counterparty., requirement_level: required}
      - ref: payment.nonce
        requirement_level: {conditionally_required: A withdrawal was signed.}
      - ref_group: zerostate.outcome
  - type: payment.channel.close
    name: {note: payment.channel.close}
    kind: internal
    brief: Close a channel cooperatively, or start a unilateral close
    stability: development
    annotations: {constant: PAYMENT_CHANNEL_CLOSE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: peer.id, brief: The counterparty., requirement_level: required}
      - ref: payment.nonce
        requirement_level: {conditionally_required: The closing state is known.}
      - ref: payment.cooperative
        requirement_level: {conditionally_required: The closing state is known.}
      - ref_group: zerostate.outcome
  - type: payment.channel.settle
    name: {note: payment.channel.settle}
    kind: internal
    brief: Settle a channel and all of its payments on chain
    note: A separate trace, linked to the payment of each task that it settles.
    stability: development
    annotations: {constant: PAYMENT_CHANNEL_SETTLE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: peer.id, brief: The counterparty., requirement_level: required}
      - {ref: payment.settled_payments, requirement_level: required}
      - ref: payment.nonce
        requirement_level: {conditionally_required: The channel is settled on chain.}
      - ref: payment.cooperative
        requirement_level: {conditionally_required: The channel is settled on chain.}
      - ref: payment.tx_hash
        requirement_level: {conditionally_required: The channel is settled on chain.}
      - ref: payment.block_number
        requirement_level: {conditionally_required: The channel is settled on chain.}
      - ref_group: zerostate.outcome
  - type: payment.batch.settle
    name: {note: payment.batch.settle}
    kind: internal
    brief: Record further payments of a settled channel as settled
    note: Covers the payments that exceed the link limit of `payment.channel.settle`.
    stability: development
    annotations: {constant: PAYMENT_BATCH_SETTLE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: payment.settled_payments, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.dispute
    name: {note: payment.dispute}
    kind: internal
    brief: Challenge a stale close with a newer state
    note: A separate trace, recorded by a peer or a watchtower.
    stability: development
    annotations: {constant: PAYMENT_DISPUTE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: channel.id, requirement_level: required}
      - {ref: payment.closing_nonce, requirement_level: required}
      - {ref: payment.nonce, brief: The nonce of the newer state., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: payment.chain
    name: {note: "payment.chain.{operation}"}
    kind: client
    brief: Send a transaction to the chain and wait for confirmation
    note: "`{operation}` is the value of `payment.chain.operation`."
    stability: development
    annotations: {constant: PAYMENT_CHAIN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: payment.chain.operation, requirement_level: required}
      - {ref: payment.chain.id, requirement_level: required}
      - ref: service.peer.name
        brief: The name of the chain in the service graph and in incidents.
        requirement_level: required
        examples: [chain-1]
        annotations: {sensitivity: public, constant: SERVICE_PEER_NAME, type: string}
      - ref: channel.id
        requirement_level: {conditionally_required: The operation concerns a single channel.}
      - ref: payment.tx_hash
        requirement_level: {conditionally_required: A transaction was sent.}
      - ref: payment.block_number
        requirement_level: {conditionally_required: The transaction was mined.}
      - ref: payment.gas_used
        requirement_level: {conditionally_required: The transaction was mined.}
      - ref_group: zerostate.outcome
