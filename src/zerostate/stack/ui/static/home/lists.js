// @ts-check
// Lists of the Overview.

/** @import { TaskSummary } from "../../responses.js" */
/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { TraceGroup } from "./model.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { ago, duration, plural } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { peerName } from "../base/peers.js";
import { ofEnvironment, quoted, tracesWith } from "../base/queries.js";
import { entryService, hasFailed, titleName } from "../base/trace_title.js";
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
    const service = entryService(newest);
    const others = new Set(traces.map(entryService)).size - 1;
    const failed = traces.filter(hasFailed).length;
    // Behind a proxy or a GraphQL route, many endpoints have the same root operation. A title with a
    // bare path is neither the name nor the route of a span.
    const endpoint = newest.title?.name ?? "";
    const isCarried = endpoint && endpoint !== operation && !/^[A-Z]+ /.test(endpoint);
    const route =
      newest.title?.service || isCarried
        ? ` && (name = ${quoted(endpoint)} || span.http.route = ${quoted(endpoint.replace(/^\S+ /, ""))})`
        : "";
    const title = titleName(newest);
    const name =
      title === undefined
        ? h("span", { class: "absent main" }, "Root span missing")
        : untrustedName(title, "main");
    return h(
      "li",
      {},
      link(`/trace/${newest.traceId}`, name),
      h(
        "p",
        {},
        service !== undefined && h("i", { class: `dot ${colour(service)}` }),
        service !== undefined &&
          h("span", {}, untrustedText(service), others > 0 && ` and ${plural(others, "other")}`),
        h("span", {}, traceDuration(newest)),
        h("span", {}, ago(nanos(newest.minStartTimeUnixNano), nowMs)),
        failed > 0 &&
          h(
            "span",
            { class: "mark error" },
            traces.length > 1 ? `${failed} of last ${traces.length} failed` : "failed",
          ),
        traces.length > 1 &&
          operation !== undefined &&
          link(
            tracesWith(
              range,
              `rootName = ${quoted(operation)}${route}`,
              ofEnvironment(range.environment),
            ),
            "Similar traces",
          ),
      ),
    );
  });
  return [h("ul", { class: "entries" }, ...items)];
}

/**
 * @param {TaskSummary[]} tasks
 * @param {RenderContext} look
 */
export function drawTasks(tasks, { nowMs }) {
  const items = tasks.map((task) => {
    const { program, state, error, startTimeUnixNano, durationNano, executor, judgement, why } =
      task;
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
        judgement === "contradicts" &&
          h("span", { class: `mark ${verdict.mark}`, title: why }, verdict.label),
        error && untrustedText(error.message || error.type),
        executor && h("span", {}, "on ", peerName(executor)),
        durationNano !== null && h("span", {}, duration(Number(durationNano))),
        h("span", {}, ago(nanos(startTimeUnixNano), nowMs)),
      ),
    );
  });
  return [h("ul", { class: "entries" }, ...items)];
}

/** @param {Summary} trace */
function traceDuration({ minStartTimeUnixNano, maxEndTimeUnixNano }) {
  return duration(Number(nanos(maxEndTimeUnixNano) - nanos(minStartTimeUnixNano)));
}

/**
 * @param {string} href
 * @param {...(Node | string)} children
 */
export function link(href, ...children) {
  return h("a", { href, "data-nav": true }, ...children);
}
