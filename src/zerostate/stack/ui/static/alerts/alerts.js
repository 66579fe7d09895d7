// @ts-check
// Alerts view: rules with their current values and active alerts, destinations and silences.

/** @import { AlertInstance, AlertStatus, RuleStatus } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, untrustedText } from "../base/dom.js";
import { dateTime, plural } from "../base/format.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { asyncSection, setTitle } from "../base/page.js";
import { PREFIX } from "../base/prefix.js";
import { buildUrl, rangeParams, readRange } from "../base/timerange.js";
import { destinationsCard, warning } from "./destinations.js";
import { history, labelChips } from "./history.js";
import {
  EXAMPLE,
  STATES,
  alertRange,
  condition,
  measuresQueues,
  ownLabels,
  sortByUrgency,
  stateAge,
  valueFormat,
} from "./labels.js";
import { silencesCard } from "./silences.js";

/** @param {Page} page */
export function show(page) {
  setTitle("Alerts");
  /** @returns {Promise<AlertStatus>} */
  const load = () => getJson("/api/zs/alerts", page.signal);
  const states = (/** @type {AlertStatus} */ { rules, notifications, warnings }) =>
    JSON.stringify([
      notifications?.topics,
      notifications?.problem,
      warnings,
      rules.map(({ id, value, alerts }) => [
        id,
        value,
        alerts.map(({ state, silenced }) => [state, silenced]),
      ]),
    ]);
  const head = h("div", { class: "view-head" }, h("h1", {}, "Alerts"));
  let shown = "";
  /** @type {{key: string, element: HTMLElement} | undefined} */
  let opened;
  /** @param {RuleStatus} rule A backtest is expensive, so it is repeated only when the rule or its state changes. */
  const historyOf = (rule) => {
    const key = `${rule.state} ${rule.expr}`;
    if (opened?.key !== key) opened = { key, element: history(page, rule) };
    return opened.element;
  };
  /** @param {AlertStatus} status */
  const redraw = (status) => {
    shown = states(status);
    silences.element.hidden = status.file === null && !status.notifications;
    return draw(page, status, historyOf);
  };
  const reload = async () => {
    const [status] = await Promise.all([load(), silences.refresh(), destinations.refresh()]);
    return contentUpdate(content, states(status) !== shown, () => redraw(status));
  };
  const onChange = async () => (await reload())(true);
  const silences = silencesCard(page, onChange);
  const destinations = destinationsCard(page, onChange);
  const content = asyncSection(page, load(), (status) => {
    head.append(liveControl(page, reload));
    content.after(destinations.element, silences.element);
    if (status.file === null) silences.element.after(rulesExample());
    return redraw(status);
  });
  page.view.replaceChildren(head, content);
}

/**
 * @param {Page} page
 * @param {AlertStatus} status
 * @param {(rule: RuleStatus) => HTMLElement} historyOf
 */
function draw(page, { file, problem, rules, notifications, warnings = [] }, historyOf) {
  const chosen = page.url.searchParams.get("rule");
  const nowMs = Date.now();
  const topics = notifications?.topics ?? [];
  return [
    (file !== null || notifications) &&
      h(
        "p",
        { class: "hint" },
        ...(file === null
          ? []
          : [`${plural(rules.length, "rule")} in `, h("code", {}, untrustedText(file)), ". "]),
        !notifications && "Without a destination, alerts go to the server log only.",
        topics.length > 0 && `New ${topics.join(" and ")} are reported without rules.`,
      ),
    problem && warning("Invalid rule file; the previous rules remain active.", problem),
    ...warnings.map((text) => warning("Some notifications are not sent:", text)),
    linkedAlert(page),
    notifications?.problem &&
      warning("The check for incidents or errors failed.", notifications.problem),
    ...sortByUrgency(rules).map((rule) =>
      ruleCard(rule, rule.id === chosen ? historyOf(rule) : null, nowMs),
    ),
  ].filter((node) => node instanceof Node);
}

/**
 * Render the alert that a notification links to. The link has all the facts, so it outlasts the alert and its rule.
 *
 * @param {Page} page
 */
function linkedAlert({ url: { searchParams } }) {
  const [range, traceql] = [readRange(searchParams, Date.now()), searchParams.get("traceql")];
  if (range.lookback || !traceql) return null;
  const [start, end] = [range.startMs, range.endMs].map((timeMs) =>
    dateTime(BigInt(timeMs) * 1_000_000n),
  );
  const traces = h(
    "a",
    { href: buildUrl("/search", { traceql, ...rangeParams(range) }), "data-nav": true },
    "View their traces",
  );
  return h(
    "p",
    { class: "card", "data-testid": "linked-alert" },
    `The notification was about the spans from ${start} to ${end}. `,
    traces,
  );
}

/**
 * @param {RuleStatus} rule
 * @param {HTMLElement | null} details Null if the rule is collapsed.
 * @param {number} nowMs
 */
function ruleCard(rule, details, nowMs) {
  const isOpen = details !== null;
  const { mark, label, title } = STATES[rule.state];
  const format = valueFormat(rule);
  const value =
    rule.value !== null
      ? format(rule.value)
      : rule.lastEvaluation
        ? "No data"
        : "Not evaluated yet";
  const href = isOpen ? "/alerts" : buildUrl("/alerts", { rule: rule.id });
  return h(
    "section",
    { class: "card rule", "data-testid": "rule" },
    h(
      "div",
      { class: "rule-head" },
      h("span", { class: `mark ${mark}`, title }, label),
      h(
        "h2",
        {},
        h(
          "a",
          { href, "data-nav": true, "aria-expanded": String(isOpen) },
          untrustedText(rule.alert),
        ),
      ),
      h(
        "span",
        { class: "rule-value" },
        rule.value !== null && "Value ",
        h("b", {}, value),
        ` · threshold ${condition(rule)}`,
      ),
      rule.since && h("small", {}, stateAge(rule.state, rule.since, nowMs)),
    ),
    rule.lastError && warning("Evaluation failed.", rule.lastError),
    rule.alerts.length > 0 &&
      h("ul", { class: "entries" }, ...rule.alerts.map((alert) => alertItem(rule, alert, nowMs))),
    details,
  );
}

/**
 * Return the address and the text of the link to what an alert measures.
 *
 * @param {RuleStatus} rule
 * @param {AlertInstance} alert
 * @param {number} nowMs
 */
function evidenceOf(rule, alert, nowMs) {
  const range = rangeParams(alertRange(rule, alert, nowMs));
  if (rule.logFilters) return [buildUrl("/logs", { ...rule.logFilters, ...range }), "View logs"];
  if (measuresQueues(rule))
    return [buildUrl("/queues", { words: alert.labels.queue }), "View queue"];
  if (rule.spans === "running" || rule.spans === "abandoned") {
    const service = alert.labels["resource.service.name"];
    return [buildUrl("/running", { state: rule.spans, service }), "View traces"];
  }
  return [buildUrl("/search", { traceql: alert.traceql, ...range }), "View traces"];
}

/**
 * @param {RuleStatus} rule
 * @param {AlertInstance} alert
 * @param {number} nowMs
 */
function alertItem(rule, alert, nowMs) {
  const { mark, label, title } = STATES[alert.state];
  const text = alert.annotations.summary ?? alert.annotations.description;
  const dated =
    alert.state === "resolved" && alert.firedAt
      ? `When it fired ${stateAge("resolved", alert.firedAt, nowMs)}: `
      : "";
  const [href, action] = evidenceOf(rule, alert, nowMs);
  return h(
    "li",
    {},
    text !== undefined && h("p", { class: "main" }, dated, untrustedText(text)),
    h(
      "p",
      {},
      alert.state !== rule.state && h("span", { class: `mark ${mark}`, title }, label),
      ...labelChips(ownLabels(rule, alert.labels)),
      h(
        "span",
        {},
        alert.value === null
          ? "No data"
          : `${alert.state === "resolved" ? "Last value" : "Current value"} ${alert.annotations.estimated === "true" ? "~" : ""}${valueFormat(rule)(alert.value)}`,
      ),
      h("span", {}, stateAge(alert.state, alert.since, nowMs)),
      h("a", { href, "data-nav": true }, action),
      alert.silenced && h("span", { class: "mark quiet" }, "Silenced"),
    ),
  );
}

/** Maximum rules, and alerts per rule, on the overview. */
const MAX_FIRING = 3;

/**
 * Render the firing alerts for the overview.
 *
 * @param {RuleStatus[]} rules
 */
export function firingAlerts(rules) {
  const firing = rules.filter(({ state }) => state === "firing");
  const items = firing.slice(0, MAX_FIRING).flatMap((rule) => {
    const alerts = rule.alerts.filter(({ state }) => state === "firing");
    const link = h(
      "a",
      { href: buildUrl("/alerts", { rule: rule.id }), "data-nav": true },
      untrustedText(rule.alert),
    );
    return [
      h(
        "p",
        {},
        h(
          "span",
          { class: "mark error" },
          alerts.length > 1 ? `${alerts.length} firing` : "Firing",
        ),
        " ",
        link,
      ),
      h(
        "ul",
        { class: "entries" },
        ...alerts.slice(0, MAX_FIRING).map((alert) => alertItem(rule, alert, Date.now())),
      ),
    ];
  });
  return firing.length > MAX_FIRING
    ? [...items, h("p", { class: "hint" }, plural(firing.length - MAX_FIRING, "more firing rule"))]
    : items;
}

function rulesExample() {
  const check = `zerostate alerts check alerts.yaml --since 24h --url ${location.origin}${PREFIX}`;
  return h(
    "details",
    { class: "card rule rules-help", "data-testid": "rules-example" },
    h("summary", {}, "Add your own conditions with rules"),
    h(
      "p",
      {},
      "Incidents and new errors need no rules. For other conditions, or for email, Telegram and Alertmanager, save this example as ",
      h("code", {}, "alerts.yaml"),
      ":",
    ),
    h(
      "div",
      { class: "command rules-example" },
      h("pre", { tabindex: 0 }, EXAMPLE),
      copyButton(EXAMPLE, "rules"),
    ),
    h(
      "p",
      {},
      "Test the rules against stored spans, then restart the stack with --alerts added to its options:",
    ),
    ...[check, "zerostate up --alerts alerts.yaml"].map((command) =>
      h(
        "div",
        { class: "command" },
        h("pre", { tabindex: 0 }, command),
        copyButton(command, "command"),
      ),
    ),
  );
}
