// @ts-check
// What the stack's counters and settings mean, and what to do about them. Pure.

import { number, plural } from "../base/format.js";

/**
 * @typedef {object} Books What became of spans and requests since the stack started.
 * @property {number} receivedSpans
 * @property {number} storedSpans
 * @property {number} queuedSpans
 * @property {Record<string, number>} droppedSpans By reason.
 * @property {Record<string, number>} sampledOutSpans Those of them left out on purpose, by component.
 * @property {Record<string, number>} refusedRequests By reason.
 * @property {Record<string, number>} unstoredItems By signal.
 * @property {number} storedLogs
 * @property {Record<string, {sentSpans: number, queuedSpans: number, droppedSpans: Record<string, number>}>} exporters
 * @property {StoreCounters} store
 *
 * @typedef {object} StoreCounters
 * @property {number} spans
 * @property {number} segmentBytes
 * @property {number} damagedSegments
 * @property {number} oldestNs
 * @property {number} retiredSpans
 * @property {number} corruptRegions
 *
 * @typedef {object} Settings
 * @property {string | null} dataDirectory
 * @property {string | null} store
 * @property {number} keepSeconds
 * @property {number | null} maxBytes
 * @property {number | null} maxLogBytes
 * @property {number | null} maxSpans
 * @property {string} host
 * @property {string[]} corsOrigins
 * @property {string | null} alerts
 * @property {string | null} pipelines
 *
 * @typedef {object} About
 * @property {string} version
 * @property {number} startedNs
 * @property {string | null} problem
 * @property {string} otlpHttp
 * @property {string} otlpGrpc
 * @property {boolean} sendingNeedsToken
 * @property {Port[]} ports
 * @property {{usedBytes: number, freeBytes: number, totalBytes: number} | null} disk
 * @property {Settings} settings
 *
 * @typedef {object} DroppedSpan A span that a pipeline did not hand on.
 * @property {string} traceId
 * @property {string} spanId
 * @property {string} name
 * @property {string} service
 * @property {string} component Who left it out or lost it.
 * @property {string} reason
 * @property {number} timeNs
 *
 * @typedef {object} Port
 * @property {string} purpose
 * @property {number} number
 * @property {boolean} exposed Whether other machines can reach it.
 * @property {boolean} encrypted
 * @property {"none" | "token" | "certificate" | "bearertokenauth"} protection What clients must show.
 *
 * @typedef {object} Loss
 * @property {number} count
 * @property {string} what "span", "request", …
 * @property {string} why
 * @property {string} advice
 */

/** @type {Record<string, [string, string]>} Why, and what to do. */
const DROPPED = {
  malformed_ids: ["malformed trace or span id", "Look for the sender in the stack's log, and update its OpenTelemetry SDK."],
  store_unavailable: ["refused by the disk or the database", "Make room on the disk. The senders were told, and try again by themselves."],
  cancelled: ["the sender went away before the end", "Nothing: SDKs send them again."],
  internal: ["an error of the stack", "The stack's log has the error. Please report it."],
};

/** @type {Record<string, [string, string]>} */
const REFUSED = {
  malformed: ["not OTLP", "Check the sender's protocol: http/protobuf or http/json at the HTTP port, grpc at the other."],
  too_large: ["longer than this port takes: 8 MiB, or 16 MiB unpacked, unless it is set", "Let the sender send fewer spans at once: OTEL_BSP_MAX_EXPORT_BATCH_SIZE."],
  too_slow: ["over 30 seconds to arrive", "Check the connection between the sender and this machine."],
  unsupported_media_type: ["a content type that OTLP does not have", "Set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf for the sender."],
  unauthorized: ["no token that may send spans", "Give the sender one: zerostate token add NAME --write, and then OTEL_EXPORTER_OTLP_HEADERS."],
  busy: ["too much came at once", "Senders try again by themselves. If it goes on, sample, or share the work between several stacks."],
  disconnected: ["the sender went away while sending", "Nothing: SDKs send them again."],
  store_unavailable: ["refused by the disk or the database", "Make room on the disk. The senders were told, and try again by themselves."],
};

/**
 * Why a span was dropped.
 *
 * @param {DroppedSpan} span
 */
export function whyDropped({ component, reason }) {
  return reason === "sampled_out" ? `left out by ${component}` : `${(DROPPED[reason]?.[0] ?? reason).replaceAll("_", " ")}, in ${component}`;
}

/**
 * What became of the spans that exporters were given. Nothing if only this stack has them, for
 * which the other counts tell.
 *
 * @param {Pick<Books, "exporters">} books
 * @returns {[string, string][]} Name and counts.
 */
export function exports({ exporters }) {
  const rows = Object.entries(exporters);
  if (rows.length === 1 && rows[0][0] === "zerostate") return [];
  return rows.map(([name, { sentSpans, queuedSpans, droppedSpans }]) => {
    const lost = Object.entries(droppedSpans).map(([reason, count]) => `${number(count)} lost (${reason.replaceAll("_", " ")})`);
    const waiting = queuedSpans ? [`${number(queuedSpans)} waiting`] : [];
    return [name, [`${plural(sentSpans, "span")} sent`, ...waiting, ...lost].join(", ")];
  });
}

const SHOWN = {
  none: "without a token",
  token: "with a token",
  certificate: "with a certificate",
  bearertokenauth: "with a token of bearertokenauth",
};

/**
 * Who reaches a port, and what they must show.
 *
 * @param {Port} port
 */
export function accessTo({ number, exposed, encrypted, protection }) {
  const who = exposed ? "Other machines" : "This machine only";
  return `${who}, ${SHOWN[protection]}, ${encrypted ? "encrypted" : "not encrypted"} (port ${number})`;
}

/** @type {Record<string, string>} */
const ITEMS = { logs: "log record", metrics: "data point" };

/**
 * Everything that came and is not stored, and what to do about it.
 *
 * @param {Books} books
 * @returns {Loss[]}
 */
export function losses({ droppedSpans, sampledOutSpans, refusedRequests, unstoredItems, store }) {
  /** @type {(counts: Record<string, number>, words: Record<string, [string, string]>, what: string) => Loss[]} */
  const of = (counts, words, what) =>
    Object.entries(counts).map(([reason, count]) => {
      const [why, advice] = words[reason] ?? [reason.replaceAll("_", " "), ""];
      return { count, what, why, advice };
    });
  /** @type {Record<string, [string, string]>} */
  const left = Object.fromEntries(Object.keys(sampledOutSpans).map((one) => [one, [`left out by ${one}`, "As the file with pipelines says (--config)."]]));
  const others = Object.entries(unstoredItems).map(([signal, count]) => ({
    count,
    what: ITEMS[signal] ?? signal,
    why: "there is no place for them here",
    advice: `Set OTEL_${signal.toUpperCase()}_EXPORTER=none for the senders, if you want them to stop.`,
  }));
  const damaged = [
    { count: store.damagedSegments, what: "file", why: "damaged, with traces that cannot be read", advice: "Check the disk, and restore a backup if you have one." },
    { count: store.corruptRegions, what: "request", why: "found damaged in the log at the start", advice: "Check the disk." },
  ];
  return [...of(droppedSpans, { ...DROPPED, ...left }, "span"), ...of(refusedRequests, REFUSED, "request"), ...others, ...damaged].filter(
    ({ count }) => count > 0,
  );
}

/**
 * @param {number} seconds
 * @returns {string} In whole days, if they are: "7 days", "12 hours".
 */
export function keptFor(seconds) {
  const [size, noun] = seconds >= 172_800 ? [86_400, "days"] : seconds >= 7200 ? [3600, "hours"] : [60, "minutes"];
  return `${Number((seconds / size).toPrecision(3))} ${noun}`;
}

/**
 * Disk space as disks and `--max-disk` have it, in powers of ten: "20 GB".
 *
 * @param {number} count In bytes.
 */
export function space(count) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, count)) / 3));
  return `${Number((count / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
