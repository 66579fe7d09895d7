// @ts-check
// Holds: the changes that a rule against false alarms does not report.

/** @import { Hold } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { escapeName, plural } from "../base/format.js";
import { card } from "../base/page.js";
import { clockPeriod, periodText, timeOf, withheldText } from "./model.js";

const EXPLANATION = "These changes may be harmless, so they are not notified as incidents yet.";

/**
 * Name what is on hold. A service that has stopped is never described as a mere change.
 *
 * @param {Hold[]} holds
 */
export function holdsText(holds) {
  const stops = holds.filter(({ symptom, operation }) => symptom === "silent" && !operation);
  const services = new Set(stops.map(({ environment, service }) => `${environment}\n${service}`));
  const others = holds.length - stops.length;
  const parts = [
    services.size && `${plural(services.size, "service")} without recorded requests`,
    others && plural(others, services.size ? "other change" : "change"),
  ];
  return `On hold: ${parts.filter(Boolean).join(" and ")}`;
}

/**
 * Render the active holds below a list of incidents, folded because they may need no action.
 *
 * @param {Hold[]} holds
 * @param {boolean} hasEnvironment Whether to name the environment of each hold.
 */
export function holdSummary(holds, hasEnvironment) {
  const active = holds.filter((hold) => hold.active);
  if (!active.length) return [];
  return [
    h(
      "details",
      { class: "hold-summary" },
      h("summary", {}, holdsText(active)),
      holdList(active, hasEnvironment),
    ),
  ];
}

/**
 * Render all holds, with the ended ones collapsed.
 *
 * @param {Hold[]} holds
 * @param {boolean} hasEnvironment
 * @returns {HTMLElement[][]} The card of the active holds and the list of the ended ones, if there are any.
 */
export function holdSections(holds, hasEnvironment) {
  const [active, ended] = [true, false].map((isActive) =>
    holds.filter((hold) => hold.active === isActive),
  );
  return [
    active.length
      ? [
          card(
            "On hold",
            null,
            h("p", { class: "hint" }, EXPLANATION),
            holdList(active, hasEnvironment),
          ),
        ]
      : [],
    ended.length
      ? [
          h(
            "details",
            { class: "card ended-holds" },
            h("summary", {}, plural(ended.length, "ended hold")),
            holdList(ended, hasEnvironment),
          ),
        ]
      : [],
  ];
}

/**
 * Render the reason why an incident's notification is or was withheld.
 *
 * @param {Hold} hold
 */
export function withheldNotice(hold) {
  return h(
    "p",
    { class: hold.active ? "withheld incident-notice" : "withheld", "data-testid": "withheld" },
    h("b", {}, withheldText(hold)),
    " ",
    h("bdi", {}, escapeName(hold.reason)),
  );
}

/**
 * @param {Hold[]} holds
 * @param {boolean} hasEnvironment
 */
function holdList(holds, hasEnvironment) {
  return h(
    "ul",
    { class: "incidents holds" },
    ...holds.map((hold) => holdRow(hold, hasEnvironment)),
  );
}

/**
 * @param {Hold} hold
 * @param {boolean} hasEnvironment
 */
function holdRow(hold, hasEnvironment) {
  const { title = "", reason, environment, active, incident, untilUnixNano } = hold;
  return h(
    "li",
    { "data-testid": "hold" },
    h("time", { title: periodText(hold) }, clockPeriod(hold)),
    h(
      "p",
      {},
      hasEnvironment && environment && untrustedText(environment, "mark quiet"),
      h("bdi", { class: "hold-subject" }, escapeName(title)),
      active && h("span", { class: "mark quiet" }, `on hold until ${timeOf(untilUnixNano)}`),
      incident &&
        h(
          "a",
          { href: `/incidents/${encodeURIComponent(incident)}`, "data-nav": true },
          "View incident",
        ),
      h("bdi", { class: "hint" }, escapeName(reason)),
    ),
  );
}
