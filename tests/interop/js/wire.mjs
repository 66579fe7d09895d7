// Messages and frames of docs/reference/protocol.md ("Peers and envelopes", "Direct messages" and "Gossip"),
// implemented independently of the Python code.
import { RecordEnvelope } from "@libp2p/peer-record";
import { peerIdFromPublicKey } from "@libp2p/peer-id";
import { randomBytes } from "node:crypto";
import { decode, encode, MESSAGE } from "./protobuf.mjs";

export const PROTOCOL = "/zerostate/message/1";
export const DOMAIN = "zerostate-message";
export const PAYLOAD_TYPE = Buffer.from("/zerostate/message/1");
export const MAX_FRAME_BYTES = 16 * 1024 * 1024;
export const MAX_SKEW_NS = 120_000_000_000n;
export const ID_BYTES = 16;
export const TYPES = new Set([
  "guild_announce",
  "guild_dissolve",
  "guild_heartbeat",
  "guild_join",
  "guild_leave",
  "guild_update",
  "task_offer",
  "task_bid",
  "task_request",
  "task_accept",
  "task_result",
  "task_cancel",
  "task_spans",
  "receipt_witness",
  "channel_open",
  "payment_update",
  "channel_funded",
  "channel_close",
  "channel_withdraw",
  "channel_request",
  "channel_sync",
]);

export class Rejection extends Error {
  constructor(reason) {
    super(reason);
    this.reason = reason;
  }
}

export const nowNs = () => BigInt(Date.now()) * 1_000_000n;
export const newId = () => randomBytes(ID_BYTES);
export const peerIdOf = (key) => peerIdFromPublicKey(key.publicKey).toString();

// Returns the signed payload and the envelope around it.
export function seal(key, fields, { domain = DOMAIN, payloadType = PAYLOAD_TYPE } = {}) {
  return sealPayload(key, encode(MESSAGE, { from: peerIdOf(key), ...fields }), {
    domain,
    payloadType,
  });
}

export async function sealPayload(key, payload, { domain, payloadType }) {
  const record = { domain, codec: payloadType, marshal: () => payload };
  const envelope = await RecordEnvelope.seal(record, key);
  return { payload, envelope: envelope.marshal() };
}

// Verifies and decodes an envelope, with the checks that need no context.
export async function open(data) {
  let envelope;
  try {
    envelope = await RecordEnvelope.openAndCertify(data, DOMAIN);
  } catch {
    throw new Rejection("bad_envelope");
  }
  const hasPayloadType = Buffer.compare(envelope.payloadType, PAYLOAD_TYPE) === 0;
  if (!hasPayloadType || envelope.publicKey.type !== "Ed25519") throw new Rejection("bad_envelope");
  let message;
  try {
    message = decode(MESSAGE, envelope.payload);
  } catch {
    throw new Rejection("malformed");
  }
  const author = peerIdFromPublicKey(envelope.publicKey).toString();
  if (message.from !== author) throw new Rejection("author_mismatch");
  const others = [message.in_reply_to, message.cancels];
  if (message.id.length !== ID_BYTES || !others.every(isIdOrEmpty))
    throw new Rejection("malformed");
  if (!TYPES.has(message.type)) throw new Rejection("unknown_type");
  return message;
}

const isIdOrEmpty = (id) => id.length === 0 || id.length === ID_BYTES;

export function checkOnStream(message, { me, remote }) {
  if (message.from !== remote) throw new Rejection("peer_mismatch");
  const isGossipToAll = message.to === "" && message.topic !== "";
  if (message.to !== me && !isGossipToAll) throw new Rejection("not_addressed");
}

export function checkOnTopic(message, topic) {
  if (message.topic !== topic) throw new Rejection("topic_mismatch");
  if (message.in_reply_to.length !== 0 || message.cancels.length !== 0)
    throw new Rejection("malformed");
}

export function checkTimes(message, now = nowNs()) {
  const skew = now - message.sent_unix_ns;
  if (skew > MAX_SKEW_NS || skew < -MAX_SKEW_NS) throw new Rejection("clock_skew");
  if (now >= message.expires_unix_ns) throw new Rejection("expired");
}

export function frame(envelope) {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(envelope.length);
  return Buffer.concat([length, envelope]);
}

// Yields the envelopes received on a stream until it ends.
export async function* frames(stream) {
  let buffer = Buffer.alloc(0);
  for await (const part of stream) {
    buffer = Buffer.concat([buffer, part.subarray()]);
    while (buffer.length >= 4) {
      const size = buffer.readUInt32BE(0);
      if (size > MAX_FRAME_BYTES) throw new Rejection("frame_too_large");
      if (buffer.length < 4 + size) break;
      yield buffer.subarray(4, 4 + size);
      buffer = buffer.subarray(4 + size);
    }
  }
}

export async function send(stream, data) {
  if (!stream.send(data)) await stream.onDrain();
}
