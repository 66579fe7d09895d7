// @ts-check
// Client for the same-origin query API: Jaeger's api_v3 and /api/zs.

/** @import { Link, Title } from "../../responses.js" */
/** @import { Received } from "./data_age.js" */
import { withPrefix } from "./prefix.js";

/**
 * @typedef {{name: string, spanCount: number, errorSpanCount: number}} SummaryService
 * @typedef {object} Summary
 * @property {string} traceId
 * @property {string} [rootServiceName] Absent if the root span is missing.
 * @property {string} [rootOperationName]
 * @property {Title} [title] Absent without a root or server span.
 * @property {string} [rootDurationNano] Present only if requested.
 * @property {string} minStartTimeUnixNano
 * @property {string} maxEndTimeUnixNano
 * @property {number} spanCount
 * @property {number} errorSpanCount
 * @property {number} orphanSpanCount
 * @property {boolean} [isPartial] Whether it was not sampled, and has only failed or slow work.
 * @property {SummaryService[]} services
 */

/** Request timeout. The largest traces take a few seconds to load. */
const TIMEOUT_MS = 30_000;

/** @typedef {{items: string[], isTruncated: boolean}} Listing Stored names or values. */

/** @type {(warning: string) => void} */
let onPartial = () => {};

/** @param {(warning: string) => void} listener Called with the warning of each partial response. */
export function listenForPartial(listener) {
  onPartial = listener;
}

/** The routes whose responses the server can share between viewers. */
const SHARED_ROUTE = /^\/api\/zs\/(errors|findings|incidents|queues|service-graph|services)\?/;

/** The routes that would otherwise wait for the evaluation of the newest data. */
const STORED_ROUTE = /^\/api\/zs\/(errors|findings|incidents|queries)\b/;

/** The routes that would otherwise wait until the newest requests are counted. */
const COUNTED_ROUTE =
  /^\/api\/zs\/(durations|endpoints|queues[^?]*|schedules|service-graph|services)\?/;

const RANGE_PARAMETER = /\b(start|end|startTimeMin|startTimeMax)=[^&]*/g;

/** @type {(load: () => Promise<any>, isRefresh: boolean) => Promise<any>} */
let readStored = (load) => load();

/** @param {typeof readStored} reader Makes the current view's requests for stored results. */
export function setStoredReader(reader) {
  readStored = reader;
}

/** @type {(received: Received) => void} */
let onAge = () => {};

/** @param {typeof onAge} listener Called for each response of the current view that may be a published one. */
export function listenForAges(listener) {
  onAge = listener;
}

/** @type {WeakMap<AbortSignal, number>} */
const maxAges = new WeakMap();

/**
 * Return a signal that follows `signal`, and whose requests accept another viewer's recent response.
 *
 * @param {AbortSignal} signal
 * @param {number} maxAgeS
 */
export function sharingSignal(signal, maxAgeS) {
  const sharing = AbortSignal.any([signal]);
  maxAges.set(sharing, maxAgeS);
  return sharing;
}

/** An error response or a network failure. */
export class ApiError extends Error {
  /**
   * @param {number} status HTTP status, or 0 if there was no response.
   * @param {string} message
   * @param {{position?: number, candidates?: string[]}} [fields] The offset of a syntax
   *   error in code points, and the trace ids that match an ambiguous prefix.
   */
  constructor(status, message, { position, candidates } = {}) {
    super(message);
    this.status = status;
    this.position = position;
    this.candidates = candidates;
  }
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {(headers: Headers) => void} [onHeaders]
 * @returns {Promise<any>}
 */
export function getJson(path, signal, onHeaders) {
  if (COUNTED_ROUTE.test(path)) return getPublished(path, signal, onHeaders);
  if (!STORED_ROUTE.test(path)) return requestJson("GET", path, signal, onHeaders);
  return readStored(() => getPublished(path, signal, onHeaders), maxAges.has(signal));
}

/**
 * Like `getJson`, but accept stored results, and the response that a busy stack has published last.
 *
 * @type {typeof getJson}
 */
export function getPublished(path, signal, onHeaders) {
  const url = `${path}${path.includes("?") ? "&" : "?"}wait=false`;
  const ageOf = (/** @type {Headers} */ headers) => Number(headers.get("Age"));
  const repeat = async () => {
    let ageS = 0;
    await requestJson("GET", url, signal, (headers) => (ageS = ageOf(headers)));
    return ageS;
  };
  const listener = onAge;
  return requestJson("GET", url, signal, (headers) => {
    const name = path.replace(RANGE_PARAMETER, "");
    listener({ name, ageS: ageOf(headers), isRefresh: maxAges.has(signal), repeat });
    onHeaders?.(headers);
  });
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export function postJson(path, signal, body) {
  return requestJson("POST", path, signal, undefined, body);
}

/**
 * @param {string} method
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {(headers: Headers) => void} [onHeaders]
 * @param {object} [body]
 * @returns {Promise<any>}
 */
async function requestJson(method, path, signal, onHeaders, body) {
  const maxAgeS = maxAges.get(signal);
  if (maxAgeS && SHARED_ROUTE.test(path)) path += `&maxAge=${maxAgeS}s`;
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let text;
  try {
    response = await fetch(withPrefix(path), {
      method,
      signal: AbortSignal.any([signal, timeout]),
      ...(body && { body: JSON.stringify(body), headers: { "Content-Type": "application/json" } }),
    });
    text = await response.text();
  } catch (error) {
    if (signal.aborted) throw error;
    if (!timeout.aborted) void reloadIfSignedOut();
    const wait = timeout.aborted ? ` within ${TIMEOUT_MS / 1000} s` : "";
    throw new ApiError(0, `No response from the server${wait}.`);
  }
  // The session has expired or was revoked. Reloading shows the sign-in page.
  if (response.status === 401) location.reload();
  else if (response.redirected || response.status === 403) void reloadIfSignedOut();
  if (!response.ok)
    throw new ApiError(
      response.status,
      errorMessage(text, response.status),
      errorFields(text, response),
    );
  const omission = response.headers.get("ZeroState-Partial");
  if (omission) onPartial(omission);
  onHeaders?.(response.headers);
  try {
    return JSON.parse(text);
  } catch {
    throw new ApiError(response.status, "The server response is not valid JSON.");
  }
}

/**
 * Reload if the session at an authenticating proxy has expired. The proxy then redirects to its
 * identity provider, which `fetch` reports like a network failure, or serves its own sign-in page.
 */
async function reloadIfSignedOut() {
  const headers = { Accept: "application/json" };
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const probe = await fetch(withPrefix("/api/zs/about"), {
    redirect: "manual",
    headers,
    signal,
  }).catch(() => null);
  if (probe?.type === "opaqueredirect" || probe?.status === 401) location.reload();
}

/**
 * Extract an error's structured fields from a Jaeger envelope, or from a header on Tempo routes.
 *
 * @param {string} text
 * @param {Response} response
 */
function errorFields(text, response) {
  const position = response.headers.get("ZeroState-Error-Position");
  if (position) return { position: Number(position) };
  try {
    const body = JSON.parse(text);
    return body?.error ?? body?.errors?.[0] ?? {};
  } catch {
    return {};
  }
}

/**
 * Extract the message from a Jaeger v3 or legacy error envelope, falling back to the raw body.
 *
 * @param {string} text
 * @param {number} status
 */
export function errorMessage(text, status) {
  try {
    const body = JSON.parse(text);
    const message = body?.error?.message ?? body?.errors?.[0]?.msg ?? body?.message;
    if (typeof message === "string") return message;
  } catch {
    // Not JSON; use the raw body.
  }
  return text.trim().slice(0, 300) || `HTTP status ${status}`;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} Sorted.
 */
export async function getServices(signal) {
  const body = await getJson("/api/v3/services", signal);
  return [...(body.services ?? [])].sort();
}

/**
 * Fetch the start time of the oldest stored span. Best effort: never rejects.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<bigint>} The earliest start in ns since the Unix epoch; 0n if unknown.
 */
export async function getOldest(signal) {
  const ledger = await getJson("/api/zs/ledger", signal).catch(() => ({}));
  return BigInt(ledger.store?.oldestNs ?? 0);
}

/**
 * @param {string} service
 * @param {AbortSignal} signal
 * @returns {Promise<Listing>} Sorted and deduplicated.
 */
export async function getOperations(service, signal) {
  const query = new URLSearchParams({ service });
  let isTruncated = false;
  const body = await getJson(
    `/api/v3/operations?${query}`,
    signal,
    (headers) => (isTruncated = headers.has("ZeroState-Truncated")),
  );
  const names = (body.operations ?? []).map((/** @type {{name: string}} */ o) => o.name);
  return { items: [...new Set(names)].sort(), isTruncated };
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {typeof getJson} [get]
 * @returns {Promise<Summary[]>}
 */
export async function getSummaries(query, signal, get = getJson) {
  const body = await get(`/api/v3/trace-summaries?${query}&query.titles=true`, signal);
  return body.summaries ?? [];
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<Link[]>}
 */
export async function getLinks(traceId, signal) {
  const body = await getJson(`/api/zs/links/${encodeURIComponent(traceId)}`, signal);
  return body.links ?? [];
}
