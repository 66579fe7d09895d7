// @ts-check
// Labels and formatting for alert rules. Pure.

/** @import { AlertInstance, RuleStatus } from "../../responses.js" */
import { ago, duration } from "../base/format.js";

/**
 * @typedef {RuleStatus["state"]} State
 */

/** @type {Record<State, {label: string, mark: string, title: string}>} */
export const STATES = {
  firing: { label: "Firing", mark: "error", title: "Condition met for the full pending period" },
  pending: {
    label: "Pending",
    mark: "warn",
    title: "Condition met; pending period not yet elapsed",
  },
  resolved: { label: "Resolved", mark: "quiet", title: "Fired in the last 24 hours" },
  inactive: { label: "OK", mark: "good", title: "Condition not met" },
};

/** @type {Record<string, string>} */
const COMPARISONS = { ">=": "≥", "<=": "≤", "!=": "≠" };

/**
 * Return the formatter for a rule's values: a duration, a percentage for ratios, or a number with
 * three significant digits.
 *
 * @param {RuleStatus} rule
 * @returns {(value: number) => string}
 */
export function valueFormat({ expr }) {
  const digits = (/** @type {number} */ value) =>
    Number(value.toPrecision(3)).toLocaleString("en-US", { maximumSignificantDigits: 3 });
  if (/^queue_oldest_seconds\b/.test(expr)) return (value) => duration(value * 1e9);
  if (/^queue_waiting\b/.test(expr)) return (value) => value.toLocaleString("en-US");
  if (/\)\s*\/\s*\(/.test(expr)) return (value) => `${digits(value * 100)}%`;
  if (/_over_time\(\s*(span:|trace:|trace)?duration\b/i.test(expr))
    return (value) => duration(value * 1e9);
  return digits;
}

/**
 * Return whether a rule measures the backlog of queues, for which there is no search of spans.
 *
 * @param {RuleStatus} rule
 */
export function measuresQueues({ traceql, logFilters }) {
  return traceql === "" && !logFilters;
}

/**
 * Return the labels that distinguish an alert within its rule, without scope prefixes.
 *
 * @param {RuleStatus} rule
 * @param {Record<string, string>} labels
 * @returns {[string, string][]}
 */
export function ownLabels(rule, labels) {
  return Object.entries(labels)
    .filter(([name]) => name !== "alertname" && !(name in rule.labels))
    .map(([name, value]) => [name.replace(/^(resource|span)\./, ""), value]);
}

/**
 * Format the firing condition, e.g. "> 2 s for 5 min".
 *
 * @param {RuleStatus} rule
 */
export function condition(rule) {
  const [comparison, value] = [rule.comparison, valueFormat(rule)(rule.threshold)];
  const pendingPeriod = rule.forSeconds ? ` for ${duration(rule.forSeconds * 1e9)}` : "";
  return `${COMPARISONS[comparison] ?? comparison} ${value}${pendingPeriod}`;
}

/**
 * Format the time since a state change, e.g. "firing for 9 min" or "2 h ago".
 *
 * @param {State} state
 * @param {string} since RFC 3339 timestamp.
 * @param {number} nowMs
 */
export function stateAge(state, since, nowMs) {
  const sinceMs = Date.parse(since);
  if (state !== "firing" && state !== "pending") return ago(BigInt(sinceMs) * 1_000_000n, nowMs);
  return `${state} for ${duration(Math.max(1, Math.round((nowMs - sinceMs) / 1000)) * 1e9)}`;
}

const ORDER = /** @type {State[]} */ (["firing", "pending", "resolved", "inactive"]);

/**
 * Sort rules by urgency. A rule that fails to evaluate ranks just below firing rules.
 *
 * @param {RuleStatus[]} rules
 */
export function sortByUrgency(rules) {
  const rank = (/** @type {RuleStatus} */ rule) =>
    rule.lastError && rule.state === "inactive" ? 0.5 : ORDER.indexOf(rule.state);
  return [...rules].sort((a, b) => rank(a) - rank(b));
}

/**
 * Return the time range of the spans that triggered an alert.
 *
 * @param {RuleStatus} rule
 * @param {AlertInstance} alert
 * @param {number} nowMs
 */
export function alertRange({ rangeSeconds, forSeconds }, { state, since, firedAt }, nowMs) {
  const sinceMs = Date.parse(since);
  const startMs = Date.parse(firedAt ?? since) - (rangeSeconds + forSeconds) * 1000;
  return { startMs, endMs: state === "resolved" ? sinceMs : nowMs, lookback: "" };
}

/**
 * Parse `name=value` pairs that are separated by spaces or commas. Throws if anything else remains.
 *
 * @param {string} text
 * @returns {Record<string, string>}
 */
export function parseMatchers(text) {
  const pair =
    /[\s,]*("(?:[^"\\]|\\.)*"|[^\s,="!]+)\s*=\s*("(?:[^"\\]|\\.)*"|[^\s,"~][^\s,"]*)[\s,]*/gy;
  const pairs = [...text.matchAll(pair)].map((match) =>
    match.slice(1).map((part) => (part.startsWith('"') ? JSON.parse(part) : part)),
  );
  const labels = Object.fromEntries(pairs);
  if (text.replace(pair, "") || Object.keys(labels).length < pairs.length)
    throw new Error(
      'Expected different labels with exact values, such as service=shop name="GET /cart". A list of values would match nothing, so add one silence for each.',
    );
  return labels;
}

/** Example rule file. Lines are short so that they do not wrap in the UI. */
export const EXAMPLE = `# Optional: alertmanager, webhook, telegram or email.
# alertmanager: http://127.0.0.1:9093
groups:
  - name: services
    rules:
      - alert: HighErrorRate
        expr: >
          ({ status = error } | rate() by (resource.service.name))
          / ({ } | rate() by (resource.service.name)) > 0.1
        for: 2m
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} error rate
            in {{ $labels.resource.service.name }}

      - alert: SlowRequests
        expr: >
          { kind = server }
          | quantile_over_time(duration, .95) by (name) > 2s
        for: 5m
`;
