// Outgoing requests: one long-lived stream per peer, with replies matched by id.
import {
  checkOnStream,
  checkTimes,
  frame,
  frames,
  newId,
  nowNs,
  open,
  PROTOCOL,
  seal,
  send,
} from "./wire.mjs";
import { headersOf } from "./trace.mjs";
import { peerIdFromString } from "@libp2p/peer-id";

const TTL_NS = 10_000_000_000n;

export class Client {
  constructor(node, key) {
    this.node = node;
    this.key = key;
    this.me = node.peerId.toString();
    this.open = new Map();
  }

  // Returns the verified reply. `fields` overrides message fields; `fields.times` sends the same
  // envelope repeatedly and returns the last reply.
  async request(peer, type, body, span, fields = {}) {
    const now = nowNs();
    const message = {
      id: newId(),
      type,
      to: peer,
      sent_unix_ns: now,
      expires_unix_ns: now + TTL_NS,
      headers: headersOf(span),
      body,
      ...fields,
    };
    const { envelope } = await seal(fields.key ?? this.key, message);
    for (let remaining = fields.times ?? 1; remaining > 1; remaining--) {
      await this.sendRaw(peer, message.id, frame(envelope));
    }
    return this.sendRaw(peer, message.id, frame(envelope));
  }

  // Sends raw bytes; resolves with the reply to `id`, or rejects when the stream ends.
  async sendRaw(peer, id, bytes) {
    const session = await this.#session(peer);
    const waiting = Promise.withResolvers();
    session.pending.set(id.toString("hex"), waiting);
    await send(session.stream, bytes);
    return waiting.promise;
  }

  async #session(peer) {
    let session = this.open.get(peer);
    if (session === undefined) {
      const stream = await this.node.dialProtocol(peerIdFromString(peer), PROTOCOL);
      session = { stream, pending: new Map() };
      this.open.set(peer, session);
      this.#readReplies(peer, session);
    }
    return session;
  }

  async #readReplies(peer, session) {
    let failure = new Error("stream_ended");
    try {
      for await (const data of frames(session.stream)) {
        const reply = await open(data);
        checkOnStream(reply, { me: this.me, remote: peer });
        checkTimes(reply);
        const id = Buffer.from(reply.in_reply_to).toString("hex");
        session.pending.get(id)?.resolve(reply);
        session.pending.delete(id);
      }
    } catch (error) {
      failure = error.reason === undefined ? failure : error;
    }
    this.open.delete(peer);
    session.stream.abort(failure);
    for (const waiting of session.pending.values()) waiting.reject(failure);
  }
}
