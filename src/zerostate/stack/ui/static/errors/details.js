// @ts-check
// The expanded part of an error group: actions, stack trace, endpoints and samples.

/** @import { Comparison, ErrorGroup, ErrorGroups } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { actionButton } from "../base/action_button.js";
import { getJson, postJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { dateTime, number, percent, shortId } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { stackTrace } from "../base/stack_trace.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { gapNote, getGaps } from "../services/gaps.js";
import { viewParams } from "../services/urls.js";
import { PREFIXES } from "./groups.js";
import { historyList } from "./history.js";

const MAX_ATTRIBUTES = 3;

/** Minimum difference in share; weaker ones usually only reflect when the error occurred. */
const MIN_DIFFERENCE = 0.5;

const ACTIONS = /** @type {const} */ ([
  ["resolved", "Resolve", "Hide this group until it occurs again."],
  ["ignored", "Ignore", "Hide this group, even if it occurs again."],
  ["open", "Reopen", "List this group as unresolved."],
]);

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {ErrorGroup} group Its status is updated in place.
 * @param {() => void} onStatus Called after that.
 */
export function groupDetails(page, range, group, onStatus) {
  const { samples, traceql, endpoints = [] } = group;
  const times = { start: Math.floor(range.startMs) * 1000, end: Math.ceil(range.endMs) * 1000 };
  const scope = { ...times, environment: range.environment };
  const isLogged = group.impact === "logged";
  // Each logger has its own field for the type, or writes it only in the stack trace.
  const ofType = group.isInLogBody
    ? { words: group.exceptionType }
    : { attributes: group.exceptionType && `exception.type="${group.exceptionType}"` };
  const search = isLogged
    ? link(
        buildUrl("/logs", { service: group.service, ...ofType, ...viewParams(range) }),
        "Search for similar log records",
      )
    : link(buildUrl("/search", { traceql, ...rangeParams(range) }), "Search for similar traces");
  const traces = samples.map(({ traceId, spanId, startTimeUnixNano }) =>
    h(
      "li",
      {},
      h(
        "a",
        { class: "mono", href: `/trace/${traceId}?span=${spanId}`, "data-nav": true },
        shortId(traceId),
      ),
      ` ${dateTime(BigInt(startTimeUnixNano))}`,
    ),
  );
  const affected = endpoints.map(({ service, name, count }) =>
    h(
      "li",
      {},
      untrustedName(name),
      h("small", {}, untrustedText(service), ` · ${PREFIXES[group.precision]}${number(count)}`),
    ),
  );
  const example = getJson(buildUrl("/api/zs/errors", { ...scope, group: group.id }), page.signal);
  return h(
    "div",
    { class: "error-body" },
    actions(page, scope, group, onStatus),
    asyncSection(
      page,
      example,
      (/** @type {ErrorGroups} */ { groups }) =>
        groups[0].stackTrace ? [stackTrace(groups[0].stackTrace)] : [],
      "error-stack",
    ),
    !group.exceptionType && gapNote(page, gapsOf(page, range, group)),
    group.frames.length > 1 &&
      section(
        "Application frames",
        h("ul", {}, ...group.frames.map((frame) => h("li", {}, untrustedText(frame, "mono")))),
      ),
    group.history &&
      group.history.environments.length > 0 &&
      section("History", historyList(group.history)),
    affected.length > 0 && section("Affected endpoints", h("ul", {}, ...affected)),
    !isLogged &&
      section(
        "Distinguishing attributes",
        asyncSection(
          page,
          getJson(buildUrl("/api/zs/compare", { selection: traceql, ...times }), page.signal),
          drawAttributes,
        ),
      ),
    section(traces.length ? "Sample traces" : "Log records", h("ul", {}, ...traces), search),
  );
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {ErrorGroup} group
 */
async function gapsOf(page, range, { service, operation }) {
  const gaps = await getGaps(page, range, service, ["exceptions"]);
  return gaps.filter(({ operations }) => operations.includes(operation));
}

/** @type {(title: string, ...content: Node[]) => HTMLElement} */
const section = (title, ...content) => h("section", {}, h("h2", {}, title), ...content);

/** @type {(href: string, label: string) => HTMLElement} */
const link = (href, label) => h("a", { href, "data-nav": true }, label);

/**
 * @param {Page} page
 * @param {Record<string, string | number | undefined>} scope The parameters that find the group.
 * @param {ErrorGroup} group
 * @param {() => void} onStatus
 */
function actions(page, scope, group, onStatus) {
  const message = h("span", { role: "status" });
  const buttons = ACTIONS.map(([status, label, title]) =>
    actionButton(label, () => change(status), { title }),
  );
  const draw = () => {
    const isUnresolved = group.status === "open" || group.status === "regressed";
    buttons.forEach(
      (button, index) => (button.hidden = (ACTIONS[index][0] === "open") === isUnresolved),
    );
    const since = group.statusSinceUnixNano && dateTime(BigInt(group.statusSinceUnixNano));
    message.className = "hint";
    message.textContent = {
      open: "",
      resolved: `Resolved at ${since}`,
      ignored: `Ignored since ${since}`,
      regressed: `Was resolved, and occurred again at ${since}`,
    }[group.status ?? "open"];
  };
  /** @param {ErrorGroup["status"]} status */
  const change = async (status) => {
    try {
      await postJson(
        buildUrl(`/api/zs/triage/errors/${group.id}`, { ...scope, status }),
        page.signal,
      );
    } catch (error) {
      message.className = "field-error";
      message.textContent = error instanceof Error ? error.message : String(error);
      return;
    }
    Object.assign(group, { status, statusSinceUnixNano: `${Date.now()}000000` });
    draw();
    buttons.find((button) => !button.hidden)?.focus();
    onStatus();
  };
  draw();
  return h(
    "div",
    { class: "error-actions" },
    ...buttons,
    message,
    h("small", { class: "mono", title: "The id for zerostate errors" }, group.id),
  );
}

/** @param {Comparison} comparison */
function drawAttributes({ attributes, estimated }) {
  const items = attributes
    .filter(
      ({ restatesSelection, values: [top] }) =>
        !restatesSelection && top.selection.share - top.baseline.share >= MIN_DIFFERENCE,
    )
    .slice(0, MAX_ATTRIBUTES)
    .map(({ attribute, values: [top] }) =>
      h(
        "li",
        {},
        untrustedText(`${attribute} = ${top.value}`, "mono"),
        h(
          "small",
          {},
          `${percent(top.selection.share)} of these spans, ${percent(top.baseline.share)} of the others`,
        ),
      ),
    );
  const hints = estimated
    ? [h("p", { class: "hint" }, "Estimated from a sample of the spans.")]
    : [];
  return [items.length ? h("ul", {}, ...items) : h("p", { class: "nothing" }, "None."), ...hints];
}
