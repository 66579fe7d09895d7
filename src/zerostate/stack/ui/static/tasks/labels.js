// @ts-check
// Labels and value formatting for tasks. Pure.

/** @import { Figure, TaskSummary } from "../../responses.js" */
import { bytes, duration } from "../base/format.js";

/**
 * @typedef {TaskSummary["judgement"]} Judgement
 * @typedef {TaskSummary["state"]} State
 */

/** @type {Record<Judgement, {label: string, mark: string}>} */
export const JUDGEMENTS = {
  confirmed: { label: "Confirmed", mark: "good" },
  contradicts: { label: "Contradicted", mark: "error" },
  unchecked: { label: "Unverified", mark: "quiet" },
};

/** Replaces "Confirmed" for failed or suspect work, which must not look like a success. */
export const SIGNATURES_ONLY = { label: "Signatures only", mark: "quiet" };

/** Replaces "Unverified" for a job whose only shortcoming is a payment. */
export const PAYMENT_MISSING = { label: "Payment missing", mark: "warn" };

/** @type {Record<State, {label: string, mark: string, title: string}>} */
export const STATES = {
  running: { label: "Running", mark: "warn", title: "The task is in progress" },
  unfinished: {
    label: "Unfinished",
    mark: "warn",
    title: "The requester stopped reporting this task",
  },
  failed: { label: "Failed", mark: "error", title: "The task ended with an error" },
  over_budget: {
    label: "Over budget",
    mark: "warn",
    title: "It used up the fuel that its share of the job's budget pays for, and cost nothing",
  },
  cancelled: { label: "Cancelled", mark: "quiet", title: "Cancelled by the requester" },
  done: { label: "Completed", mark: "good", title: "Succeeded; no verified payment" },
  paid: { label: "Paid", mark: "good", title: "Succeeded; payment signed by both peers" },
};

/** Fields that are always shown, in display order. */
export const MAIN_FIGURES = [
  "wall_time_ns",
  "cpu_time_ns",
  "fuel_used",
  "memory_peak_bytes",
  "input_bytes",
  "output_bytes",
  "price",
];

/** @type {Record<string, string>} */
const LABELS = {
  wall_time_ns: "Wall time",
  cpu_time_ns: "CPU time",
  fuel_used: "Fuel",
  memory_peak_bytes: "Peak memory",
  input_bytes: "Input size",
  output_bytes: "Output size",
  price: "Price (base units)",
  trace_id: "Trace",
  task_id: "Task",
  guild_id: "Guild",
  run_unix_ns: "Execution timestamp",
  receipt_verified: "Receipt verified by payer",
  payment_verified: "Payment verified by both peers",
  channel_id: "Channel",
  nonce: "Channel nonce",
};

/** @param {string} name Field name. */
export function figureLabel(name) {
  const words = name.replaceAll("_", " ").replace("sha256", "SHA-256");
  return LABELS[name] ?? words.charAt(0).toUpperCase() + words.slice(1);
}

/**
 * Format a value with its unit. Values are untrusted; non-numeric ones are returned unchanged.
 *
 * @param {string} name Field name.
 * @param {string} value
 */
export function figureValue(name, value) {
  if (!/^\d{1,19}$/.test(value)) return value;
  if (name.endsWith("_ns")) return duration(Number(value));
  if (name.endsWith("_bytes")) return bytes(Number(value));
  if (name === "fuel_used") return `${groupDigits(value)} units`;
  return name === "price" ? groupDigits(value) : value;
}

/**
 * @param {string} digits An integer of any length.
 */
export function groupDigits(digits) {
  return BigInt(digits).toLocaleString("en-US");
}

/**
 * @param {Figure[]} figures
 * @returns {{main: Figure[], others: Figure[]}} Contradicted fields are always in `main`, so they
 *   are never collapsed.
 */
export function splitFigures(figures) {
  const main = MAIN_FIGURES.flatMap((name) => figures.filter((figure) => figure.name === name));
  const rest = figures.filter((figure) => !main.includes(figure));
  return {
    main: [...main, ...rest.filter((figure) => figure.judgement === "contradicts")],
    others: rest.filter((figure) => figure.judgement !== "contradicts"),
  };
}

/** @type {Record<string, string>} */
const STAGES = {
  "task.queue": "Queued",
  "task.transfer.input": "Transfer input",
  "task.transfer.output": "Transfer output",
  "task.rerun": "Re-execution",
  "guild.create": "Guild formation",
  "guild.send_message": "Executor request",
  "task.result": "Remote execution",
  "p2p.message.task_cancel": "Cancellation",
  "payment.flow": "Payment",
  "p2p.message.receipt_witness": "Receipt witnessing",
  "execution.manifest.validate": "Validate manifest",
  "execution.wasm.compile": "Compile",
  "execution.wasm.instantiate": "Instantiate",
  "execution.wasm.execute": "Execute",
  "execution.resources.measure": "Measure resources",
  "execution.receipt.generate": "Sign receipt",
};

/** @param {string} name Span name. */
export function stageLabel(name) {
  return STAGES[name] ?? name;
}

/** @param {string} type The `error.type` of a span. */
export function errorLabel(type) {
  return type === "peer_lost" || type === "peer_unreachable" ? "Disconnected" : type;
}

/** @param {{type: string, message?: string | null}} error */
export function messageNamesType({ type, message }) {
  const words = (/** @type {string} */ text) =>
    ` ${text.toLowerCase().replace(/[\s_:,.]+/g, " ")} `;
  return Boolean(type) && words(message ?? "").includes(words(type));
}

/** The API lists this event among the warnings, although it is ordinary output. */
export const STDERR_EVENT = "wasm.stderr_written";

/** @type {Record<string, string>} */
const WARNINGS = {
  high_memory_usage: "Memory usage near limit",
  approaching_timeout: "Execution time near limit",
  approaching_fuel_limit: "Fuel usage near limit",
  approaching_output_limit: "Output size near limit",
};

/** @param {string} name Event name. */
export function warningLabel(name) {
  return WARNINGS[name] ?? name;
}
