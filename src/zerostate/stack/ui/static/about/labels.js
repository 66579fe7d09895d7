// @ts-check
// Labels and remediation advice for the Status view. Pure.

/** @import { DroppedSpan, LedgerCounts, Port } from "../../responses.js" */
import { number, plural } from "../base/format.js";

/**
 * @typedef {object} Loss
 * @property {number} count
 * @property {string} what "span", "request", …
 * @property {string} why
 * @property {string} advice
 */

/** @type {Record<string, [string, string]>} Description and advice by reason. */
const DROPPED = {
  malformed_ids: [
    "malformed trace or span ID",
    "Find the client in the server log and upgrade its OpenTelemetry SDK.",
  ],
  deleted: [
    "the trace was deleted",
    "No action needed: late spans of a deleted trace are not stored.",
  ],
  store_unavailable: [
    "storage unavailable",
    "Free up disk space or check the database. Clients retry automatically.",
  ],
  cancelled: ["request cancelled by the client", "No action needed: SDKs retry automatically."],
  internal: ["internal error", "See the server log for details, and report the bug."],
};

/** @type {Record<string, [string, string]>} */
const REJECTED_POINTS = {
  cardinality: [
    "cardinality limit exceeded",
    "Remove metric attributes with many values, such as user IDs.",
  ],
  summary: ["summaries are not stored", "Export histograms instead."],
  invalid: ["invalid", "The server log names the first such metric."],
  expired: ["older than the TTL of the ClickHouse table", "Raise the TTL."],
};

/** @type {Record<string, [string, string]>} */
const REFUSED = {
  malformed: [
    "malformed OTLP",
    "Check the client's protocol: http/protobuf or http/json on the HTTP port, grpc on the gRPC port.",
  ],
  too_large: [
    "request too large (default limit: 8 MiB, or 16 MiB decompressed)",
    "Reduce the client's batch size with OTEL_BSP_MAX_EXPORT_BATCH_SIZE.",
  ],
  too_slow: ["read timeout (30 s)", "Check the network between the client and the server."],
  unsupported_media_type: [
    "unsupported content type",
    "Set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf on the client.",
  ],
  unauthorized: [
    "missing or invalid write token, or a web page that is not allowed",
    "Create a token with zerostate token add NAME --write and set it in OTEL_EXPORTER_OTLP_HEADERS. For a web page, add --cors-origin.",
  ],
  busy: [
    "server overloaded",
    "Clients retry automatically. If this persists, enable sampling or spread the load across several stacks.",
  ],
  disconnected: ["client disconnected", "No action needed: SDKs retry automatically."],
  unsupported_compression_or_cancelled: [
    "gRPC compression other than gzip, or call cancelled",
    "If the client uses zstd or snappy, it has dropped the data. Set its compression to gzip, or use OTLP/HTTP, which accepts zstd.",
  ],
  too_large_or_disconnected: [
    "gRPC message too large (default limit: 16 MiB), or client disconnected",
    "If the client logs ResourceExhausted, it has dropped the data. Reduce its batch size, in a Collector with send_batch_max_size.",
  ],
  store_unavailable: [
    "storage unavailable",
    "Free up disk space or check the database. Clients retry automatically.",
  ],
};

/**
 * Describe why a span was dropped.
 *
 * @param {DroppedSpan} span
 */
export function dropReason({ component, reason }) {
  return reason === "sampled_out"
    ? `sampled out by ${component}`
    : `${(DROPPED[reason]?.[0] ?? reason).replaceAll("_", " ")} (${component})`;
}

/**
 * Summarise each exporter's counters. Empty if the local store is the only exporter, because the
 * ingestion counters already cover it.
 *
 * @param {Pick<LedgerCounts, "exporters">} ledger
 * @returns {[string, string][]} Name and counts.
 */
export function exporterSummaries({ exporters }) {
  const rows = Object.entries(exporters);
  if (rows.length === 1 && rows[0][0] === "zerostate") return [];
  return rows.map(([name, { sentSpans, queuedSpans, droppedSpans }]) => {
    const lost = Object.entries(droppedSpans).map(
      ([reason, count]) => `${number(count)} dropped (${reason.replaceAll("_", " ")})`,
    );
    const waiting = queuedSpans ? [`${number(queuedSpans)} queued`] : [];
    return [name, [`${plural(sentSpans, "span")} sent`, ...waiting, ...lost].join(", ")];
  });
}

const AUTH_LABELS = {
  none: "no authentication",
  token: "token authentication",
  certificate: "client certificate",
  bearertokenauth: "bearertokenauth token",
  basicauth: "basicauth password",
};

/**
 * Describe a port's exposure, authentication and encryption.
 *
 * @param {Port} port
 */
export function describeAccess({ number, exposed, encrypted, protection }) {
  const exposure = exposed ? "Remote access" : "Localhost only";
  return `${exposure}, ${AUTH_LABELS[protection]}, ${encrypted ? "TLS" : "no TLS"} (port ${number})`;
}

/** @type {Record<string, string>} */
const ITEMS = { logs: "log record", metrics: "data point" };

/**
 * List all received data that was not stored, with a reason and advice.
 *
 * @param {LedgerCounts} ledger
 * @returns {Loss[]}
 */
export function losses({
  droppedSpans,
  sampledOutSpans,
  refusedRequests,
  unstoredItems,
  store,
  metrics,
}) {
  /** @type {(counts: Record<string, number>, labels: Record<string, [string, string]>, what: string) => Loss[]} */
  const of = (counts, labels, what) =>
    Object.entries(counts).map(([reason, count]) => {
      const [why, advice] = labels[reason] ?? [reason.replaceAll("_", " "), ""];
      return { count, what, why, advice };
    });
  /** @type {Record<string, [string, string]>} */
  const sampledOut = Object.fromEntries(
    Object.keys(sampledOutSpans).map((name) => [
      name,
      [`sampled out by ${name}`, "Set in the pipeline configuration (--config)."],
    ]),
  );
  const others = Object.entries(unstoredItems).map(([signal, count]) => ({
    count,
    what: ITEMS[signal] ?? signal,
    why: "signal not stored by this stack",
    advice: `Set OTEL_${signal.toUpperCase()}_EXPORTER=none on the clients to stop exporting them.`,
  }));
  const points = of(metrics?.rejectedPoints ?? {}, REJECTED_POINTS, "data point");
  const damaged = [
    {
      count: store.damagedSegments,
      what: "file",
      why: "corrupt, some traces are unreadable",
      advice: "Check the disk, and restore a backup if you have one.",
    },
    {
      count: store.corruptRegions,
      what: "request",
      why: "corrupt in the write-ahead log at startup",
      advice: "Check the disk.",
    },
  ];
  return [
    ...of(droppedSpans, { ...DROPPED, ...sampledOut }, "span"),
    ...of(refusedRequests, REFUSED, "request"),
    ...points,
    ...others,
    ...damaged,
  ].filter(({ count }) => count > 0);
}

/**
 * @param {number} seconds
 * @returns {string} For example "7 days" or "12 hours".
 */
export function formatRetention(seconds) {
  const [size, noun] =
    seconds >= 172_800 ? [86_400, "days"] : seconds >= 7200 ? [3600, "hours"] : [60, "minutes"];
  return `${Number((seconds / size).toPrecision(3))} ${noun}`;
}

/**
 * Format a size in decimal units, like `--max-disk`: "20 GB".
 *
 * @param {number} count In bytes.
 */
export function diskSize(count) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, count)) / 3));
  return `${Number((count / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
