// @ts-check
// Rules and their alerts in words. Pure.

import { duration } from "../base/format.js";

/**
 * @typedef {"firing" | "pending" | "resolved" | "inactive"} State
 *
 * @typedef {object} Alert One series of a rule.
 * @property {State} state
 * @property {string} since
 * @property {number} value
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} annotations
 * @property {string} traceql The spans that it is about.
 *
 * @typedef {object} Rule
 * @property {string} id
 * @property {string} group
 * @property {string} alert Its name.
 * @property {string} expr
 * @property {string} comparison
 * @property {number} threshold
 * @property {string} traceql The spans that are measured.
 * @property {number} rangeSeconds
 * @property {number} forSeconds
 * @property {Record<string, string>} labels That every alert of it has.
 * @property {State} state
 * @property {string | null} since
 * @property {number | null} value
 * @property {string | null} lastEvaluation
 * @property {string | null} lastError
 * @property {Alert[]} alerts
 */

/** @type {Record<State, {label: string, mark: string, title: string}>} */
export const STATES = {
  firing: { label: "Firing", mark: "error", title: "It holds, and has held for long enough" },
  pending: { label: "Pending", mark: "warn", title: "It holds, but not for long enough yet" },
  resolved: { label: "Resolved", mark: "quiet", title: "It was firing in the last 24 hours" },
  inactive: { label: "Fine", mark: "good", title: "It does not hold" },
};

/** @type {Record<string, string>} */
const COMPARISONS = { ">": "above", ">=": "at", "<": "below", "<=": "at", "=": "at", "!=": "unless at" };

/**
 * A function for values of a rule: durations have units, what is divided is a share, and
 * other numbers have three digits.
 *
 * @param {Rule} rule
 * @returns {(value: number) => string}
 */
export function valueFormat({ expr }) {
  const digits = (/** @type {number} */ value) => Number(value.toPrecision(3)).toLocaleString("en-US", { maximumSignificantDigits: 3 });
  if (/\)\s*\/\s*\(/.test(expr)) return (value) => `${digits(value * 100)}%`;
  if (/_over_time\(\s*(span:|trace:|trace)?duration\b/i.test(expr)) return (value) => duration(value * 1e9);
  return digits;
}

/**
 * What tells an alert from others of its rule, with short names.
 *
 * @param {Rule} rule
 * @param {Record<string, string>} labels
 * @returns {[string, string][]}
 */
export function ownLabels(rule, labels) {
  return Object.entries(labels)
    .filter(([name]) => name !== "alertname" && !(name in rule.labels))
    .map(([name, value]) => [name.replace(/^(resource|span)\./, ""), value]);
}

/**
 * When a rule fires: "above 2 s for 5 min", "at 3 or more".
 *
 * @param {Rule} rule
 */
export function condition(rule) {
  const [comparison, value] = [rule.comparison, valueFormat(rule)(rule.threshold)];
  const more = comparison === ">=" ? " or more" : comparison === "<=" ? " or less" : "";
  const held = rule.forSeconds ? ` for ${duration(rule.forSeconds * 1e9)}` : "";
  return `${COMPARISONS[comparison] ?? comparison} ${value}${more}${held}`;
}

const ORDER = /** @type {State[]} */ (["firing", "pending", "resolved", "inactive"]);

/**
 * What needs somebody first. Rules that cannot be evaluated need somebody, too.
 *
 * @param {Rule[]} rules
 */
export function worstFirst(rules) {
  const rank = (/** @type {Rule} */ rule) => (rule.lastError && rule.state === "inactive" ? 0.5 : ORDER.indexOf(rule.state));
  return [...rules].sort((a, b) => rank(a) - rank(b));
}

/**
 * The time of the spans that an alert is about.
 *
 * @param {Rule} rule
 * @param {Alert} alert
 * @param {number} nowMs
 */
export function timeOf({ rangeSeconds, forSeconds }, { state, since }, nowMs) {
  const sinceMs = Date.parse(since);
  const startMs = sinceMs - (rangeSeconds + forSeconds) * 1000;
  return { startMs, endMs: state === "resolved" ? sinceMs : nowMs, lookback: "" };
}

/** Its lines are short, so that they are not broken where they are shown. */
export const EXAMPLE = `# Where alerts are sent. Without it, alerts are only here and in the log.
# webhook: http://127.0.0.1:9000/alerts
groups:
  - name: services
    rules:
      - alert: ManyErrors
        expr: >
          ({ status = error } | rate() by (resource.service.name))
          / ({ } | rate() by (resource.service.name)) > 0.1
        for: 2m
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the spans
            of {{ $labels.resource.service.name }} fail

      - alert: SlowRequests
        expr: >
          { kind = server }
          | quantile_over_time(duration, .95) by (name) > 2s
        for: 5m
`;
