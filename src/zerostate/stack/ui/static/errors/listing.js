// @ts-check
// Filtering and sorting of error groups, with the parameters of /api/zs/errors. Pure.

/** @import { ErrorGroup } from "../../responses.js" */

/** @type {Record<string, {label: string, statuses: string[]}>} */
export const FILTERS = {
  unresolved: { label: "Unresolved", statuses: ["open", "regressed"] },
  resolved: { label: "Resolved", statuses: ["resolved"] },
  ignored: { label: "Ignored", statuses: ["ignored"] },
  all: { label: "All", statuses: ["open", "regressed", "resolved", "ignored"] },
};

/** @type {Record<string, {label: string, key: (group: ErrorGroup) => number}>} */
export const ORDERS = {
  // The groups arrive sorted by impact.
  impact: { label: "By impact", key: () => 0 },
  count: { label: "Most frequent", key: (group) => -group.count },
  "last-seen": { label: "Last seen", key: (group) => -Number(group.lastSeenUnixNano) },
  "first-seen": { label: "Newest", key: (group) => -Number(group.firstSeenUnixNano) },
};

/** @typedef {{status: string, sort: string, words: string, group: string}} Listing */

/**
 * @param {URLSearchParams} params
 * @returns {Listing}
 */
export function readListing(params) {
  const [status, sort, words, group] = ["status", "sort", "words", "group"].map(
    (name) => params.get(name) ?? "",
  );
  return {
    status: Object.hasOwn(FILTERS, status) ? status : "unresolved",
    sort: Object.hasOwn(ORDERS, sort) ? sort : "impact",
    words,
    group,
  };
}

/** Fold the case as Python does, so that "ß" matches "ss". */
const folded = (/** @type {string} */ text) => text.toLowerCase().toUpperCase();

/**
 * Return the matching groups in order. A linked group is listed whatever its status.
 *
 * @param {ErrorGroup[]} groups
 * @param {Listing} listing
 */
export function listed(groups, { status, sort, words, group: linked }) {
  const terms = folded(words).split(/\s+/);
  const { key } = ORDERS[sort];
  return groups
    .filter(({ id, title, operation, message, frames, endpoints = [], status: own = "open" }) => {
      const text = folded(
        [title, operation, message, ...frames, ...endpoints.map(({ name }) => name)].join("\n"),
      );
      return (
        (id === linked || FILTERS[status].statuses.includes(own)) &&
        terms.every((term) => text.includes(term))
      );
    })
    .sort((a, b) => key(a) - key(b));
}
