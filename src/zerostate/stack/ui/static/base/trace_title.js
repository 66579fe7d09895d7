// @ts-check
// The title and the outcome of a trace, in lists and in the trace view.

/** @import { Summary } from "./api.js" */
import { h, untrustedText } from "./dom.js";

/**
 * @typedef {object} Title
 * @property {string} name The method and the route, or else the name of the root span.
 * @property {string} service The service that has this route; empty for that of the root span.
 * @property {string} status The HTTP or gRPC status; may be empty.
 * @property {boolean} failed Whether the request failed, as opposed to only spans within it.
 */

/** @param {Summary} summary */
export const titleName = (summary) => summary.title?.name ?? summary.rootOperationName;

/** @param {Summary} summary Without a root span, the outcome is unknown, so any error counts. */
export const hasFailed = (summary) => summary.title?.failed ?? summary.errorSpanCount > 0;

/**
 * @param {Title | undefined} title
 * @param {string} rootService
 */
export const titleService = (title, rootService) => (title?.service ? `${title.service} via ${rootService}` : rootService);

/** @param {Title | undefined} title */
export function statusMark(title) {
  if (!title?.status) return null;
  const tone = title.failed ? "error" : title.status.startsWith("4") ? "warn" : "quiet";
  return h("span", { class: `mark ${tone}`, "data-testid": "status" }, untrustedText(title.status));
}
