// @ts-check
// The executors of a job, each with a timeline of its executions.

/** @import { Job } from "../../responses.js" */
import { h, svg } from "../base/dom.js";
import { duration, number } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { labelOf, time, urlOf } from "./job_cells.js";
import { costCell, dataTable } from "./jobs.js";
import { timeAxis } from "./timeline.js";

const LANE_PX = 14;
const MAX_TIMELINE_PX = 112;

/** @param {Job} job */
export function executorsCard(job) {
  const columns = [
    ["Executor"],
    ["Completed", "n"],
    ["Failed", "n"],
    ["Executor faults", "n"],
    ["Running", "n"],
    ["Stragglers", "n"],
    ["Median run time", "n"],
    ["Cost", "n"],
  ];
  const rows = job.executors.flatMap((executor) => {
    const cells = [
      number(executor.completed),
      number(executor.failedInputs),
      number(executor.failed),
      number(executor.running),
      number(executor.stragglers),
      time(executor.medianNano),
      costCell(executor),
    ];
    return [
      h(
        "tr",
        {},
        h(
          "th",
          { scope: "row" },
          peerName(executor),
          " ",
          executor.isDisconnected && h("span", { class: "mark error" }, "Disconnected"),
        ),
        ...cells.map((text, index) =>
          h("td", { class: "n", "data-label": columns[index + 1][0] }, text),
        ),
      ),
      h(
        "tr",
        { class: "lanes" },
        h("td", { colspan: columns.length }, timeline(job, executor.peerId)),
      ),
    ];
  });
  const keys = ["compiling", "completed", "running", "straggler", "failed"];
  if (job.tasks.some((task) => task.isOverBudget)) keys.push("over-budget");
  const legend = keys.map((key) => h("span", { class: `job-key ${key}` }, key.replace("-", " ")));
  return h(
    "section",
    { class: "card", "data-testid": "executors" },
    h("h2", {}, "Executors ", h("small", {}, ...legend)),
    ...(rows.length
      ? [dataTable(columns, rows, "job-executors"), timeAxis(job.extentNano)]
      : [h("p", { class: "hint" }, "No executor has accepted a task.")]),
  );
}

/**
 * Draw an executor's executions over time, with concurrent ones in separate lanes.
 *
 * @param {Job} job
 * @param {string} peerId
 */
function timeline(job, peerId) {
  const executions = job.tasks.flatMap((task) =>
    task.executions
      .filter(({ executor }) => executor === peerId)
      .map((execution) => ({
        ...execution,
        state: task.isOverBudget && execution.state === "failed" ? "over-budget" : execution.state,
        task,
        lane: 0,
      })),
  );
  executions.sort((a, b) => a.offsetNano - b.offsetNano);
  /** @type {number[]} */
  const laneEnds = [];
  for (const execution of executions) {
    const free = laneEnds.findIndex((endNs) => endNs <= execution.offsetNano);
    execution.lane = free < 0 ? laneEnds.length : free;
    laneEnds[execution.lane] = execution.offsetNano + execution.durationNano;
  }
  const lanePx = Math.min(LANE_PX, MAX_TIMELINE_PX / Math.max(1, laneEnds.length));
  const percent = (/** @type {number} */ ns) => `${(100 * ns) / Math.max(1, job.extentNano)}%`;
  // Exceptions are drawn last, so that their neighbours do not cover them.
  const isException = (/** @type {(typeof executions)[number]} */ { state, isStraggler }) =>
    Number(isStraggler || state !== "completed");
  const bars = executions
    .sort((a, b) => isException(a) - isException(b))
    .map(({ task, state, isStraggler, offsetNano, durationNano, compileNano, lane }) =>
      svg(
        "a",
        { href: urlOf(job, task), tabindex: -1 },
        svg(
          "rect",
          {
            class: isStraggler && state !== "failed" ? "straggler" : state,
            x: percent(offsetNano + compileNano),
            width: percent(durationNano - compileNano),
            y: lane * lanePx + 1,
            height: lanePx * 0.8,
          },
          svg("title", {}, `${labelOf(task)}: ${duration(durationNano - compileNano)}, ${state}`),
        ),
        ...(compileNano
          ? [
              svg(
                "rect",
                {
                  class: "compiling",
                  x: percent(offsetNano),
                  width: percent(compileNano),
                  y: lane * lanePx + 1,
                  height: lanePx * 0.8,
                },
                svg("title", {}, `${labelOf(task)}: ${duration(compileNano)}, compiling`),
              ),
            ]
          : []),
      ),
    );
  // The task table has the same data in accessible form.
  return svg(
    "svg",
    { class: "job-timeline", height: lanePx * laneEnds.length, "aria-hidden": "true" },
    ...bars,
  );
}
