// @ts-check
// Running spans, longest first, and abandoned spans, latest first.

/** @import { RunningList, RunningSpan } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h, notice, untrustedName, untrustedText } from "../base/dom.js";
import { dateTime, duration, number, plural, shortId } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { isInUse, poll } from "../base/poll.js";
import { buildUrl } from "../base/timerange.js";

/**
 * @typedef {"running" | "abandoned"} State
 */

const NS_PER_S = 1e9;

const NO_HEARTBEATS =
  "The sender reports only the start of a span, so its process may have exited.";

/** @param {Page} page */
export function show(page) {
  setTitle("Running spans");
  /** @type {State} */
  const state = page.url.searchParams.get("state") === "abandoned" ? "abandoned" : "running";
  const service = page.url.searchParams.get("service");
  /** @returns {Promise<RunningList>} */
  const load = () => getJson(buildUrl("/api/zs/running", { state, service }), page.signal);
  const tab = (/** @type {State} */ name) =>
    h("a", {
      href: buildUrl("/running", { state: name === "running" ? "" : name, service }),
      "data-nav": true,
      "aria-current": name === state && "page",
    });
  const tabs = { running: tab("running"), abandoned: tab("abandoned") };
  const status = h("p", { class: "field-error", role: "status" });
  /** @param {RunningList} list */
  const draw = (list) => {
    tabs.running.textContent = `Running (${number(list.running)})`;
    tabs.abandoned.textContent = `Abandoned (${number(list.abandoned)})`;
    return content(list, state);
  };
  const section = asyncSection(page, load(), draw, "running-list");
  const filter =
    service &&
    h(
      "p",
      {},
      "Service ",
      untrustedText(service),
      " · ",
      h("a", { href: buildUrl("/running", { state }), "data-nav": true }, "Show all services"),
    );
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Running spans"), filter),
    h("nav", { class: "tabs", "aria-label": "Span states" }, tabs.running, tabs.abandoned),
    section,
    status,
  );
  const refresh = async () => {
    const list = await load();
    const nodes = draw(list);
    // Rows must not move under the pointer or lose the focus, so then only their times change.
    if (section.querySelector("tbody:hover") || isInUse(section)) updateTimes(section, list, state);
    else section.replaceChildren(...nodes);
    return true;
  };
  void poll(
    page.signal,
    refresh,
    (error) => (status.textContent = error ? `Update failed: ${error.message}` : ""),
  );
}

/**
 * @param {RunningList} list
 * @param {State} state
 * @returns {Node[]}
 */
function content(list, state) {
  const dropped = list.dropped
    ? [
        h(
          "p",
          { class: "hint" },
          `${plural(list.dropped, "report")} exceeded the stack's limits, so spans may be missing.`,
        ),
      ]
    : [];
  if (!list.spans.length) return [empty(state), ...dropped];
  const columns = [
    ["Span"],
    ["Service"],
    ["Elapsed", "n"],
    [state === "running" ? "Started" : "Last report"],
    ["Trace"],
  ];
  const head = h(
    "tr",
    {},
    ...columns.map(([name, className]) => h("th", { scope: "col", class: className }, name)),
  );
  const table = h(
    "table",
    { class: "data blocks" },
    h("thead", {}, head),
    h("tbody", {}, ...list.spans.map((span) => row(span, state))),
  );
  const nodes = [
    h("div", { class: "card scroll", role: "region", "aria-label": "Spans" }, table),
    ...dropped,
  ];
  if (list.spans.length < list[state])
    nodes.push(
      h(
        "p",
        { class: "hint" },
        `Showing ${number(list.spans.length)} of ${plural(list[state], "span")}.`,
      ),
    );
  return nodes;
}

/**
 * @param {RunningSpan} span
 * @param {State} state
 */
function row(span, state) {
  const href = buildUrl(`/trace/${span.traceId}`, { span: span.spanId });
  const [label, time] =
    state === "running"
      ? ["Started", span.startTimeUnixNano]
      : ["Last report", span.lastReportUnixNano];
  const unconfirmed =
    !span.hasHeartbeats &&
    h("span", { class: "mark quiet", title: NO_HEARTBEATS }, "no heartbeats");
  return h(
    "tr",
    { "data-testid": "running-row", "data-key": span.traceId + span.spanId },
    h(
      "th",
      { scope: "row" },
      h("a", { href, "data-nav": true }, untrustedName(span.name)),
      " ",
      span.summary ? untrustedText(span.summary, "aside mono") : null,
      " ",
      unconfirmed,
      span.location ? h("div", { class: "aside mono" }, untrustedText(span.location)) : null,
    ),
    h(
      "td",
      { "data-label": "Service" },
      h(
        "a",
        { href: buildUrl("/running", { state, service: span.service }), "data-nav": true },
        untrustedText(span.service),
      ),
    ),
    h("td", { class: "n", "data-label": "Elapsed" }, elapsedText(span, state)),
    h("td", { "data-label": label }, dateTime(BigInt(time))),
    h("td", { class: "mono", "data-label": "Trace" }, shortId(span.traceId)),
  );
}

/**
 * @param {HTMLElement} section
 * @param {RunningList} list
 * @param {State} state
 */
function updateTimes(section, list, state) {
  const elapsed = new Map(
    list.spans.map((span) => [span.traceId + span.spanId, elapsedText(span, state)]),
  );
  for (const cell of section.querySelectorAll("td.n"))
    cell.textContent = elapsed.get(cell.parentElement?.dataset.key ?? "") ?? "–";
}

/** @param {State} state */
function empty(state) {
  if (state === "abandoned")
    return notice(
      "empty",
      "No abandoned spans",
      h(
        "p",
        {},
        "A span is abandoned after three missed heartbeats, usually because its process died.",
      ),
    );
  return notice(
    "empty",
    "No running spans",
    h(
      "p",
      {},
      "The ZeroState library reports spans that have been open for 2 seconds. Logfire and partial span processors also report open spans. Other SDKs export a span only when it ends.",
    ),
  );
}

/**
 * @param {RunningSpan} span
 * @param {State} state
 */
function elapsedText({ elapsedSeconds }, state) {
  return `${state === "abandoned" ? "≥ " : ""}${duration(elapsedSeconds * NS_PER_S)}`;
}
