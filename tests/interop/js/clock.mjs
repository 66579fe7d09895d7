// Client and server of /zerostate/clock/1 (docs/reference/protocol.md).
import { randomBytes } from "node:crypto";
import { peerIdFromString } from "@libp2p/peer-id";
import { nowNs, send } from "./wire.mjs";

export const CLOCK_PROTOCOL = "/zerostate/clock/1";
const REQUEST_BYTES = 8;
const RESPONSE_BYTES = 24;
const MAX_EXCHANGES = 16;

export function clockResponse(request, receivedNs, sentNs) {
  const response = Buffer.alloc(RESPONSE_BYTES);
  request.copy(response);
  response.writeBigUInt64BE(receivedNs, REQUEST_BYTES);
  response.writeBigUInt64BE(sentNs, 2 * REQUEST_BYTES);
  return response;
}

// Yields the stream's data in chunks of `size` bytes.
async function* chunks(stream, size) {
  let buffer = Buffer.alloc(0);
  for await (const part of stream) {
    buffer = Buffer.concat([buffer, part.subarray()]);
    for (; buffer.length >= size; buffer = buffer.subarray(size)) yield buffer.subarray(0, size);
  }
}

export async function serveClock(stream) {
  let remaining = MAX_EXCHANGES;
  for await (const request of chunks(stream, REQUEST_BYTES)) {
    const receivedNs = nowNs();
    await send(stream, clockResponse(request, receivedNs, nowNs()));
    if (--remaining === 0) break;
  }
  await stream.close();
}

// Returns the peer's clock offset and its error bound, in nanoseconds.
export async function measureClock(node, peer) {
  const stream = await node.dialProtocol(peerIdFromString(peer), CLOCK_PROTOCOL);
  const request = randomBytes(REQUEST_BYTES);
  const startNs = nowNs();
  await send(stream, request);
  const { value: response } = await chunks(stream, RESPONSE_BYTES).next();
  const endNs = nowNs();
  await stream.close();
  if (Buffer.compare(response.subarray(0, REQUEST_BYTES), request) !== 0)
    throw new Error("clock response does not echo the request");
  const receivedNs = response.readBigUInt64BE(REQUEST_BYTES);
  const sentNs = response.readBigUInt64BE(2 * REQUEST_BYTES);
  return {
    offset_ns: (receivedNs - startNs + (sentNs - endNs)) / 2n,
    error_ns: (endNs - startNs - (sentNs - receivedNs)) / 2n,
  };
}
