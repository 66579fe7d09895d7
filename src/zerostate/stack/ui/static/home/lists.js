// @ts-check
// Lists and tables of the Overview.

/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { TaskSummary } from "../tasks/api.js" */
/** @import { Operation, TraceGroup } from "./model.js" */
import { h, untrustedText } from "../base/dom.js";
import { ago, duration, plural } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { peerName } from "../base/peers.js";
import { ofEnvironment, ofService, quoted, tracesWith } from "../base/queries.js";
import { formatRate } from "../services/format.js";
import { serviceUrl } from "../services/urls.js";
import { taskUrl } from "../tasks/api.js";
import { JUDGEMENTS, STATES } from "../tasks/labels.js";

/**
 * @typedef {object} RenderContext
 * @property {TimeRange} range
 * @property {(service: string) => string} colour Returns the CSS class for a service's colour.
 * @property {number} nowMs
 */

/**
 * @param {TraceGroup[]} kinds
 * @param {RenderContext} look
 */
export function drawTraceGroups(kinds, { range, colour, nowMs }) {
  if (!kinds.length) return [h("p", { class: "nothing" }, "No traces in this time range.")];
  const items = kinds.map(({ operation, traces }) => {
    const [newest] = traces;
    const service = newest.rootServiceName;
    const others = new Set(traces.map(({ rootServiceName }) => rootServiceName)).size - 1;
    const failed = traces.filter(({ errorSpanCount }) => errorSpanCount).length;
    const name = operation === undefined ? h("span", { class: "absent main" }, "Root span missing") : untrustedText(operation, "main");
    return h(
      "li",
      {},
      link(`/trace/${newest.traceId}`, name),
      h(
        "p",
        {},
        service !== undefined && h("i", { class: `dot ${colour(service)}` }),
        service !== undefined && h("span", {}, untrustedText(service), others > 0 && ` and ${plural(others, "other")}`),
        h("span", {}, traceDuration(newest)),
        h("span", {}, ago(nanos(newest.minStartTimeUnixNano), nowMs)),
        // Not red: a request with a failed span may have succeeded, for example after a retry.
        failed > 0 && h("span", { class: "mark quiet" }, traces.length > 1 ? `error spans in ${failed} of ${traces.length}` : "error spans"),
        traces.length > 1 && operation !== undefined && link(tracesWith(range, `rootName = ${quoted(operation)}`, ofEnvironment(range.environment)), "Similar traces"),
      ),
    );
  });
  return [h("ul", { class: "entries" }, ...items)];
}

/**
 * @param {Operation[]} operations
 * @param {RenderContext} look
 */
export function drawSlowest(operations, { range, colour }) {
  if (!operations.length) return [h("p", { class: "nothing" }, "No spans in this time range.")];
  const rows = operations.map(({ service, operation, kind, p95, callsPerSecond, estimated }) => {
    const conditions = [ofService(service, range.environment), `name = ${quoted(operation)}`];
    return h(
      "tr",
      {},
      nameCell(colour(service), link(serviceUrl({ service, operation, kind }, range), untrustedText(operation)), h("small", {}, untrustedText(service))),
      h("td", { class: "n" }, link(tracesWith(range, ...conditions, `duration >= ${Math.floor(p95 * 990)}ns`), duration(p95 * 1000))),
      h("td", { class: "n" }, link(tracesWith(range, ...conditions), formatRate({ callsPerSecond, estimated }))),
    );
  });
  const head = h("tr", {}, h("th", { scope: "col" }, "Operation"), h("th", { scope: "col", class: "n" }, "p95"), h("th", { scope: "col", class: "n" }, "Rate"));
  return [h("div", { class: "scroll" }, h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows)))];
}

/**
 * @param {TaskSummary[]} tasks
 * @param {RenderContext} look
 */
export function drawTasks(tasks, { nowMs }) {
  const items = tasks.map((task) => {
    const { program, state, error, startTimeUnixNano, durationNano, executor, judgement, why } = task;
    const { mark, label, title } = STATES[state];
    const verdict = JUDGEMENTS[judgement];
    return h(
      "li",
      {},
      link(taskUrl(task), untrustedText(program ?? "", "main", "task")),
      h(
        "p",
        {},
        h("span", { class: `mark ${mark}`, title }, label),
        judgement === "contradicts" && h("span", { class: `mark ${verdict.mark}`, title: why }, verdict.label),
        error && untrustedText(error.message || error.type),
        executor && h("span", {}, "on ", peerName(executor)),
        durationNano !== null && h("span", {}, duration(Number(durationNano))),
        h("span", {}, ago(nanos(startTimeUnixNano), nowMs)),
      ),
    );
  });
  return [h("ul", { class: "entries" }, ...items)];
}

/**
 * Render a row header with its service colour.
 *
 * @param {string} colour
 * @param {...Node} name
 */
export function nameCell(colour, ...name) {
  return h("th", { scope: "row" }, h("div", { class: "named" }, h("i", { class: `dot ${colour}` }), h("span", {}, ...name)));
}

/** @param {Summary} trace */
function traceDuration({ minStartTimeUnixNano, maxEndTimeUnixNano }) {
  return duration(Number(nanos(maxEndTimeUnixNano) - nanos(minStartTimeUnixNano)));
}

/**
 * @param {string} href
 * @param {...(Node | string)} children
 */
function link(href, ...children) {
  return h("a", { href, "data-nav": true }, ...children);
}
