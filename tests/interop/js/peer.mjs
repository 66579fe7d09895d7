// A js-libp2p peer that implements docs/reference/protocol.md. Takes its key seed (hex) as an argument, reads
// JSON commands from standard input, and writes results and events to standard output.
import { createInterface } from "node:readline";
import { createHash } from "node:crypto";
import { createLibp2p } from "libp2p";
import { tcp } from "@libp2p/tcp";
import { noise } from "@chainsafe/libp2p-noise";
import { yamux } from "@chainsafe/libp2p-yamux";
import { identify } from "@libp2p/identify";
import { ping } from "@libp2p/ping";
import { gossipsub, TopicValidatorResult } from "@libp2p/gossipsub";
import { generateKeyPairFromSeed } from "@libp2p/crypto/keys";
import { multiaddr } from "@multiformats/multiaddr";
import {
  ACK,
  decode,
  encode,
  TASK_ACCEPT,
  TASK_INPUT,
  TASK_REQUEST,
  TASK_RESULT,
} from "./protobuf.mjs";
import * as wire from "./wire.mjs";
import { Client } from "./client.mjs";
import { headersOf, startSpan } from "./trace.mjs";
import { Violations } from "./violations.mjs";
import { measureClock, CLOCK_PROTOCOL, serveClock } from "./clock.mjs";
import { checkClock, checkMessage, checkRecord, checkState, checkUpdate } from "./vectors.mjs";

const REPLY_TTL_NS = 60_000_000_000n;
const GOSSIP_TTL_NS = 60_000_000_000n;
const NEW = Uint8Array.of(1);
const DUPLICATE = Uint8Array.of(0);

const key = await generateKeyPairFromSeed("Ed25519", Buffer.from(process.argv[2], "hex"));
const node = await createLibp2p({
  privateKey: key,
  addresses: { listen: ["/ip4/127.0.0.1/tcp/0"] },
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  services: {
    identify: identify(),
    ping: ping(),
    pubsub: gossipsub({ allowPublishToZeroTopicPeers: true }),
  },
});
const me = node.peerId.toString();
const client = new Client(node, key);
const violations = new Violations(client, key);
const seen = new Set();
const sequences = new Map();
const cachedReplies = new Map();

const json = (_, value) => (typeof value === "bigint" ? value.toString() : value);
const emit = (fields) => process.stdout.write(`${JSON.stringify(fields, json)}\n`);
const hex = (bytes) => Buffer.from(bytes).toString("hex");
const toJson = (message) =>
  Object.fromEntries(
    Object.entries(message).map(([name, value]) => [
      name,
      value instanceof Uint8Array ? hex(value) : value,
    ]),
  );

const dedupKey = (message) => `${message.from} ${hex(message.id)}`;

function wasSeen(message) {
  const name = dedupKey(message);
  if (seen.has(name)) return true;
  seen.add(name);
  return false;
}

// ------------------------------------------------------------------ incoming requests

async function serve(stream, connection) {
  const remote = connection.remotePeer.toString();
  try {
    for await (const data of wire.frames(stream)) {
      const message = await wire.open(data);
      wire.checkOnStream(message, { me, remote });
      await reply(stream, message);
    }
  } catch (error) {
    emit({ event: "refused", reason: error.reason ?? String(error) });
  }
  stream.abort(new Error("done"));
}

async function reply(stream, request) {
  const name = dedupKey(request);
  if (request.keep_reply && cachedReplies.has(name)) {
    await wire.send(stream, cachedReplies.get(name));
    return;
  }
  if (request.cancels.length !== 0) {
    emit({ event: "called_off", id: hex(request.cancels) });
    return;
  }
  let response;
  try {
    wire.checkTimes(request);
    response = { body: handleRequest(request) };
  } catch (error) {
    response = {
      error_code: error.reason === undefined ? "internal" : "message_refused",
      error_message: error.message,
    };
  }
  const now = wire.nowNs();
  const { envelope } = await wire.seal(key, {
    id: wire.newId(),
    type: request.type,
    to: request.from,
    in_reply_to: request.id,
    sent_unix_ns: now,
    expires_unix_ns: now + REPLY_TTL_NS,
    ...response,
  });
  const replyFrame = wire.frame(envelope);
  if (request.keep_reply) cachedReplies.set(name, replyFrame);
  await wire.send(stream, replyFrame);
}

function handleRequest(request) {
  if (request.in_reply_to.length !== 0) throw new wire.Rejection("malformed");
  if (wasSeen(request)) {
    if (request.topic !== "") return DUPLICATE;
    throw new wire.Rejection("replayed");
  }
  const span = startSpan(request.headers);
  emit({ event: "request", message: toJson(request), span });
  if (request.topic !== "") {
    dispatch(request, span);
    return NEW;
  }
  // Reply with the body's hash, so that the sender can verify that it arrived intact.
  return createHash("sha256").update(request.body).digest();
}

// --------------------------------------------------------------------------- task execution

function dispatch(message, span) {
  if (message.type === "task_request" && message.to === me) {
    runTask(message, span).catch((error) => emit({ event: "failed", error: error.message }));
  }
}

// Returns the input's hash as the task's output. No module is run, so there is no receipt.
async function runTask(message, span) {
  const task = decode(TASK_REQUEST, message.body);
  const id = { task_id: task.task_id };
  const accepted = await client.request(message.from, "task_accept", encode(TASK_ACCEPT, id), span);
  if (accepted.error_code !== "") throw new Error(`task_accept: ${accepted.error_code}`);
  const { module, input } = decode(TASK_INPUT, accepted.body);
  const hashesMatch = [
    [module, task.module_sha256],
    [input, task.input_sha256],
  ].every(([bytes, expected]) =>
    createHash("sha256").update(bytes).digest().equals(Buffer.from(expected)),
  );
  const output = createHash("sha256").update(input).digest();
  const result = hashesMatch
    ? { outcome: "ok", output }
    : { outcome: "module", message: "hash mismatch" };
  const acknowledged = await client.request(
    message.from,
    "task_result",
    encode(TASK_RESULT, { ...id, ...result }),
    span,
  );
  emit({
    event: "task_done",
    task_id: task.task_id,
    duplicate: decode(ACK, acknowledged.body).duplicate,
    span,
  });
}

// ------------------------------------------------------------------------------- gossip

async function validateGossip(topic, gossip) {
  try {
    const message = await wire.open(gossip.data);
    wire.checkOnTopic(message, topic);
    wire.checkTimes(message);
    if (wasSeen(message)) return TopicValidatorResult.Accept;
    const span = startSpan(message.headers);
    emit({ event: "gossip", message: toJson(message), span });
    dispatch(message, span);
    return TopicValidatorResult.Accept;
  } catch (error) {
    emit({ event: "refused", reason: error.reason ?? String(error) });
    return TopicValidatorResult.Reject;
  }
}

// ------------------------------------------------------------------------------ commands

const commands = {
  async connect({ address }) {
    const connection = await node.dial(multiaddr(address));
    return {
      peer_id: connection.remotePeer.toString(),
      encryption: connection.encryption,
      multiplexer: connection.multiplexer,
    };
  },

  async subscribe({ topic }) {
    node.services.pubsub.topicValidators.set(topic, (_, gossip) => validateGossip(topic, gossip));
    node.services.pubsub.subscribe(topic);
    return {};
  },

  async publish({ topic, type, body, to = "" }) {
    const sequence = (sequences.get(topic) ?? 0n) + 1n;
    sequences.set(topic, sequence);
    const now = wire.nowNs();
    const span = startSpan();
    const message = {
      id: wire.newId(),
      type,
      to,
      topic,
      sent_unix_ns: now,
      expires_unix_ns: now + GOSSIP_TTL_NS,
      headers: headersOf(span),
      body: Buffer.from(body, "hex"),
      sequence,
    };
    wasSeen({ ...message, from: me });
    const { envelope } = await wire.seal(key, message);
    const { recipients } = await node.services.pubsub.publish(topic, envelope);
    return { span, id: hex(message.id), recipients: recipients.map(String) };
  },

  async request({ peer, type, body, headers, keep_reply = false, times = 1 }) {
    const span = startSpan();
    const extra = { keep_reply, times, ...(headers === undefined ? {} : { headers }) };
    const response = await client.request(peer, type, Buffer.from(body, "hex"), span, extra);
    return { reply: toJson(response), span };
  },

  // Commits one protocol violation and reports the peer's reaction.
  async violate({ peer, violation }) {
    try {
      const response = await violations[violation](peer);
      return { error_code: response.error_code, error_message: response.error_message };
    } catch (error) {
      return { stream: error.message };
    }
  },

  async measure_clock({ peer }) {
    return measureClock(node, peer);
  },

  async vectors({ vectors, records, clock }) {
    return {
      vectors: await Promise.all(vectors.map(checkMessage)),
      records: await Promise.all(records.map(checkRecord)),
      clock: clock.map(checkClock),
    };
  },

  async states({ states, updates }) {
    return {
      states: await Promise.all(states.map(checkState)),
      updates: updates.map(checkUpdate),
    };
  },
};

await node.handle(wire.PROTOCOL, serve);
await node.handle(CLOCK_PROTOCOL, serveClock);
node.services.pubsub.addEventListener("subscription-change", ({ detail }) => {
  for (const { topic, subscribe } of detail.subscriptions) {
    if (subscribe) emit({ event: "subscribed", peer: detail.peerId.toString(), topic });
  }
});
emit({
  event: "ready",
  peer_id: me,
  address: node.getMultiaddrs()[0].toString(),
  node: process.version,
});
const input = createInterface({ input: process.stdin });
input.on("line", async (line) => {
  const command = JSON.parse(line);
  try {
    emit({ response_to: command.number, ...(await commands[command.do](command)) });
  } catch (error) {
    emit({ response_to: command.number, error: `${error.name}: ${error.message}` });
  }
});
input.on("close", () => process.exit(0));
