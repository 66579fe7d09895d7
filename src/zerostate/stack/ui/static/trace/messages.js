// @ts-check
// The messages that a trace sends or consumes, with their deliveries in any trace.

/** @import { DeliveryAttempt, DeliveryGroup, TracedMessage, TracedMessages } from "../../responses.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { dateTime, duration, number, plural } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";

/** Longer lists start collapsed, so that the timeline stays in view. */
const MAX_OPEN_ROWS = 6;

const MARKS = { completed: "quiet", failed: "error", unfinished: "warn" };

/**
 * @param {TracedMessages | null} response
 * @returns {Set<string>} The traces that `messageList` links to.
 */
export function messageTraceIds(response) {
  const spans = (response?.messages ?? []).flatMap((message) => [
    message,
    ...message.deliveries.flatMap(({ attempts }) => attempts),
  ]);
  return new Set(spans.map(({ traceId }) => traceId));
}

/**
 * @param {TracedMessages | null} response
 * @param {string} traceId The trace that is open.
 */
export function messageList(response, traceId) {
  if (!response || !(response.messages.length || response.truncated)) return [];
  const { messages, endToEndNs, truncated } = response;
  const rows = messages.reduce((count, { deliveries }) => count + 1 + deliveries.length, 0);
  // The timeline already shows the deliveries of its own trace.
  const open = rows <= MAX_OPEN_ROWS && messageTraceIds(response).size > 1;
  const bound = truncated ? "≥ " : "";
  const summary = h(
    "summary",
    {},
    plural(messages.length, "message"),
    endToEndNs === null ? " " : ": ",
    endToEndNs !== null && h("b", {}, bound + duration(endToEndNs)),
    endToEndNs !== null && " from the first send to the end of the last consumer ",
    truncated && h("span", { class: "mark warn" }, "truncated"),
  );
  const items = messages.flatMap((message) => [
    sendItem(message, bound, traceId),
    ...message.deliveries.map((delivery) => deliveryItem(delivery, traceId)),
  ]);
  return [
    h(
      "details",
      { class: "messages", "data-testid": "messages", open },
      summary,
      h("ul", {}, ...items),
    ),
  ];
}

/**
 * @param {TracedMessage} message
 * @param {string} bound Marks a time that may be longer.
 * @param {string} traceId
 */
function sendItem(message, bound, traceId) {
  const { queue, name, service, sentTimeUnixNano, waitNs, endToEndNs } = message;
  const times =
    waitNs === null || endToEndNs === null
      ? "no delivery found"
      : `waited ${duration(waitNs)}, end to end ${bound}${duration(endToEndNs)}`;
  return h(
    "li",
    { "data-testid": "sent-message" },
    spanLink(message, queue ? untrustedText(`destination ${queue}`) : untrustedName(name)),
    h("span", {}, "sent by ", untrustedText(service)),
    h("span", { class: "aside" }, dateTime(BigInt(sentTimeUnixNano))),
    h("span", {}, times),
    ownMark(message.traceId === traceId),
  );
}

/**
 * @param {DeliveryGroup} delivery
 * @param {string} traceId
 */
function deliveryItem({ service, name, outcome, error, attempts }, traceId) {
  const facts = [
    h("span", {}, "in ", untrustedText(service)),
    h("span", { class: `mark ${MARKS[outcome]}` }, outcome),
    error && untrustedText(error),
  ];
  /** @type {(attempt: DeliveryAttempt, ...rest: (Node | string)[]) => HTMLElement} */
  const item = (attempt, ...rest) =>
    h(
      "li",
      { class: "delivery", "data-testid": "delivery" },
      spanLink(attempt, untrustedName(name)),
      ...rest,
      h(
        "span",
        { class: "aside" },
        `at +${duration(attempt.afterNs)} for ${duration(attempt.durationNs)}`,
      ),
      ownMark(attempt.traceId === traceId),
    );
  if (attempts.length === 1) return item(attempts[0], ...facts);
  const summary = h(
    "summary",
    {},
    h("span", { class: "fold-count" }, `${number(attempts.length)} ×`),
    untrustedName(name),
    ...facts,
    ownMark(attempts.some((attempt) => attempt.traceId === traceId)),
  );
  const list = h("ul", {}, ...attempts.map((attempt) => item(attempt)));
  return h("li", { class: "delivery" }, h("details", {}, summary, list));
}

/**
 * @param {{traceId: string, spanId: string}} span
 * @param {Node} text
 */
const spanLink = ({ traceId, spanId }, text) =>
  h("a", { href: buildUrl(`/trace/${traceId}`, { span: spanId }), "data-nav": true }, text);

/** @param {boolean} isOwn */
const ownMark = (isOwn) => isOwn && h("span", { class: "aside" }, "(this trace)");
