// @ts-check
// What the numbers and names of a task are called, and how they are written. Pure.

import { bytes, duration } from "../base/format.js";

/**
 * @typedef {"confirmed" | "contradicts" | "unchecked"} Judgement
 * @typedef {"running" | "unfinished" | "failed" | "cancelled" | "done" | "paid"} State
 *
 * @typedef {object} Figure One number, and who says what about it.
 * @property {string} name
 * @property {string[]} claimed
 * @property {string | null} signed
 * @property {string | null} paid
 * @property {string | null} settled
 * @property {Judgement} judgement
 * @property {string} why Empty where it is confirmed.
 */

/** @type {Record<Judgement, {label: string, mark: string}>} */
export const JUDGEMENTS = {
  confirmed: { label: "Confirmed", mark: "good" },
  contradicts: { label: "Contradicted", mark: "error" },
  unchecked: { label: "Cannot be checked", mark: "quiet" },
};

/** @type {Record<State, {label: string, mark: string, title: string}>} */
export const STATES = {
  running: { label: "Running", mark: "warn", title: "The requester has yet to end it" },
  unfinished: { label: "Unfinished", mark: "warn", title: "No end of it has arrived for a quarter of an hour" },
  failed: { label: "Failed", mark: "error", title: "It ended with an error" },
  cancelled: { label: "Cancelled", mark: "quiet", title: "The requester called it off" },
  done: { label: "Done", mark: "good", title: "It ended well; no payment is proven" },
  paid: { label: "Paid", mark: "good", title: "It ended well, and both peers signed its payment" },
};

/** What most readers look for, in this order. */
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
  memory_peak_bytes: "Memory, at most",
  input_bytes: "Bytes in",
  output_bytes: "Bytes out",
  price: "Price, in the smallest unit",
  trace_id: "Trace",
  task_id: "Task",
  guild_id: "Guild",
  run_unix_ns: "When it ran",
  receipt_verified: "The payer found the receipt right",
  payment_verified: "Payer and payee found the payment right",
  channel_id: "Channel",
  nonce: "Number of the channel's state",
};

/** @param {string} name Of a figure. */
export function figureLabel(name) {
  const words = name.replaceAll("_", " ").replace("sha256", "SHA-256");
  return LABELS[name] ?? words.charAt(0).toUpperCase() + words.slice(1);
}

/**
 * A value with its unit. What is no number stays as it is: it comes from outside.
 *
 * @param {string} name Of a figure.
 * @param {string} value
 */
export function figureValue(name, value) {
  if (!/^\d{1,19}$/.test(value)) return value;
  if (name.endsWith("_ns")) return duration(Number(value));
  if (name.endsWith("_bytes")) return bytes(Number(value));
  if (name === "fuel_used") return `${grouped(value)} units`;
  return name === "price" ? grouped(value) : value;
}

/**
 * @param {string} digits However many.
 */
export function grouped(digits) {
  return BigInt(digits).toLocaleString("en-US");
}

/**
 * @param {Figure[]} figures
 * @returns {{main: Figure[], others: Figure[]}} Others that contradict are among the main
 *   ones: nobody should have to look for them.
 */
export function splitFigures(figures) {
  const main = MAIN_FIGURES.flatMap((name) => figures.filter((one) => one.name === name));
  const rest = figures.filter((one) => !main.includes(one));
  return {
    main: [...main, ...rest.filter((one) => one.judgement === "contradicts")],
    others: rest.filter((one) => one.judgement !== "contradicts"),
  };
}

/** @type {Record<string, string>} */
const STAGES = {
  "guild.create": "The guild forms",
  "guild.send_message": "An executor is asked",
  "task.result": "The task runs elsewhere",
  "payment.flow": "The task is paid",
  "p2p.message.receipt_witness": "A witness sees the receipt",
  "execution.manifest.validate": "Check the manifest",
  "execution.wasm.compile": "Compile the module",
  "execution.wasm.instantiate": "Give it memory",
  "execution.wasm.execute": "Run it",
  "execution.resources.measure": "Measure what it used",
  "execution.receipt.generate": "Sign the receipt",
};

/** @param {string} name Of a span. */
export function stageLabel(name) {
  return STAGES[name] ?? name;
}

/** @type {Record<string, string>} */
const WARNINGS = {
  high_memory_usage: "Memory came close to its limit",
  approaching_timeout: "The run came close to its time limit",
  approaching_fuel_limit: "Fuel came close to its limit",
  approaching_output_limit: "The output came close to its limit",
  "wasm.stderr_written": "The module wrote to standard error",
};

/** @param {string} name Of an event. */
export function warningLabel(name) {
  return WARNINGS[name] ?? name;
}
