// @ts-check
// The stored transitions of an incident, as a short history.

/** @import { Transition, Transitions } from "../../responses.js" */
import { ApiError, getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { plural } from "../base/format.js";
import { card } from "../base/page.js";
import { link } from "../home/lists.js";
import { formatTimestamp } from "../services/format.js";

/** An incident that lasts for days can have many revisions. */
const MAX_LISTED = 8;

/** @type {Record<string, string>} */
const KINDS = {
  opened: "Opened",
  worsened: "Worsened",
  escalated: "Escalated to an outage",
  revised: "Revised",
  closed: "Closed",
  merged: "Merged",
  withdrawn: "Withdrawn",
};

/** @type {Record<string, string>} */
const ENDINGS = {
  recovered: "recovered",
  became_baseline: "the change now counts as normal",
  no_data: "the data ends before any recovery",
};

/** @type {Record<string, string>} The words before the ID of the other incident. */
const RELATIONS = { opened: ", split from incident ", merged: " with incident " };

/**
 * Fetch the transitions. An incident is useful without them, so a failure is returned instead of thrown.
 *
 * @param {string} id
 * @param {AbortSignal} signal
 * @returns {Promise<Transitions | Error | null>} Null if the server has none.
 */
export function getTransitions(id, signal) {
  return getJson(`/api/zs/incidents/${id}/transitions`, signal).catch((error) =>
    error instanceof ApiError && error.status === 404 ? null : error,
  );
}

/**
 * Return whether the history of an ended incident is complete. It is stored shortly after the status.
 *
 * @param {Transitions | Error | null} history
 */
export function hasEnding(history) {
  if (history instanceof Error) return false;
  return (
    !history || ["closed", "merged", "withdrawn"].includes(history.transitions.at(-1)?.kind ?? "")
  );
}

/**
 * Render the history, or an empty element that a refresh can replace.
 *
 * @param {Transitions | Error | null} history
 */
export function historyCard(history) {
  if (history instanceof Error)
    return card(
      "History",
      null,
      h("p", { class: "nothing" }, `The history cannot be loaded. ${history.message}`),
    );
  if (!history?.transitions.length) return h("div");
  const items = history.transitions.map((each) =>
    transitionItem(each, [history.id, ...history.aliases]),
  );
  const earlier = items.slice(0, -MAX_LISTED);
  const list = (/** @type {HTMLElement[]} */ part) => h("ol", { class: "transitions" }, ...part);
  return card(
    "History",
    null,
    earlier.length > 0 &&
      h(
        "details",
        {},
        h("summary", { class: "hint" }, plural(earlier.length, "earlier transition")),
        list(earlier),
      ),
    list(items.slice(-MAX_LISTED)),
  );
}

/**
 * @param {Transition} transition
 * @param {string[]} ownIds A link to one of these would only reload the page.
 */
function transitionItem({ kind, detail, timeUnixNano }, ownIds) {
  const other = () =>
    ownIds.includes(detail)
      ? untrustedText(detail, "mono")
      : link(`/incidents/${encodeURIComponent(detail)}`, untrustedText(detail, "mono"));
  const rest = !detail
    ? []
    : RELATIONS[kind]
      ? [RELATIONS[kind], other()]
      : [": ", untrustedText((kind === "closed" && ENDINGS[detail]) || detail)];
  return h(
    "li",
    { "data-testid": "transition" },
    h("time", {}, formatTimestamp(Number(timeUnixNano) / 1e6)),
    h("span", {}, KINDS[kind] ?? kind, ...rest),
  );
}
