// @ts-check
// Recent jobs, shown above the task list.

/** @import { JobSummary } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, untrustedText } from "../base/dom.js";
import { ago, dateTime, duration, number, plural, shortId } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { jobUrl } from "./api.js";
import { groupDigits } from "./labels.js";
import { keepFresh } from "./progress.js";

/** @type {Record<string, {label: string, mark: string}>} States of jobs and of their tasks. */
export const JOB_STATES = {
  queued: { label: "Queued", mark: "quiet" },
  running: { label: "Running", mark: "warn" },
  completed: { label: "Completed", mark: "good" },
  unpaid: { label: "Unpaid", mark: "warn" },
  failed: { label: "Failed", mark: "error" },
  retried: { label: "Retried", mark: "quiet" },
  over_budget: { label: "Over budget", mark: "warn" },
  cancelled: { label: "Cancelled", mark: "quiet" },
  unfinished: { label: "Unfinished", mark: "warn" },
};

/** @param {string} state */
export function stateMark(state) {
  return h("span", { class: `mark ${JOB_STATES[state].mark}` }, JOB_STATES[state].label);
}

/** @param {JobSummary} job A job whose outputs may be wrong is never green. */
export function jobMark({ state, suspectOutputs, isBudgetExhausted }) {
  if (isBudgetExhausted) return h("span", { class: "mark warn" }, "Budget exhausted");
  if (state === "unfinished") return h("span", { class: "mark warn" }, "Interrupted");
  return state === "completed" && suspectOutputs
    ? h("span", { class: "mark error" }, plural(suspectOutputs, "suspect output"))
    : stateMark(state);
}

/** @param {JobSummary} job An interrupted job ran beyond its last report. */
export function jobDuration({ state, durationNano }) {
  return `${state === "unfinished" ? "at least " : ""}${duration(Number(durationNano))}`;
}

/**
 * Render a cost as `task map` prints it: the countersigned amount, and then any that is owed.
 *
 * @param {{paidCost: string | null, unpaidCost: string}} cost
 */
export function costCell({ paidCost, unpaidCost }) {
  return h(
    "span",
    {},
    paidCost === null ? "–" : groupDigits(paidCost),
    unpaidCost !== "0" && h("small", {}, ` + ${groupDigits(unpaidCost)} owed`),
  );
}

/**
 * @param {string[][]} columns The name and class of each column.
 * @param {Element[]} rows
 * @param {string} className
 */
export function dataTable(columns, rows, className) {
  const headers = columns.map(([name, cellClass]) =>
    h("th", { scope: "col", class: cellClass ?? "" }, name),
  );
  return h(
    "table",
    { class: `data blocks ${className}` },
    h("thead", {}, h("tr", {}, ...headers)),
    h("tbody", {}, ...rows),
  );
}

/**
 * Render the job table, and refresh it while a job is running.
 *
 * @param {Page} page
 * @param {{jobs: JobSummary[], partial: boolean}} listed
 * @param {() => Promise<{jobs: JobSummary[]}>} reload
 */
export function jobsCard(page, { jobs, partial }, reload) {
  const columns = [
    ["Job"],
    ["State"],
    ["Completed", "n"],
    ["Duration", "n"],
    ["Cost", "n"],
    ["Requester"],
    ["Started"],
  ];
  const table = (/** @type {JobSummary[]} */ rows) => dataTable(columns, rows.map(jobRow), "jobs");
  const isRunning = (/** @type {JobSummary[]} */ rows) =>
    rows.some((job) => job.state === "running");
  const refresh = async () => {
    const latest = (await reload()).jobs;
    const isCurrent = card.querySelector("table")?.textContent === table(latest).textContent;
    refreshElement(card.querySelector("table"), table(latest));
    return isRunning(latest) || !isCurrent;
  };
  const card = h(
    "section",
    { class: "card scroll job-list", tabindex: 0, "aria-label": "Jobs" },
    table(jobs),
    partial && h("p", { class: "hint" }, "Older jobs are not shown; narrow the time range."),
  );
  if (isRunning(jobs)) card.append(keepFresh(page, refresh));
  return card;
}

/** @param {JobSummary} job */
function jobRow(job) {
  const startNs = BigInt(job.startTimeUnixNano);
  const completed = job.completed === null ? "–" : number(job.completed);
  return h(
    "tr",
    {},
    h(
      "th",
      { scope: "row" },
      h("a", { href: jobUrl(job), "data-nav": true }, untrustedText(job.name, "", "job")),
      " ",
      h("small", { class: "mono" }, shortId(job.traceId)),
    ),
    h("td", { "data-label": "State" }, jobMark(job)),
    h(
      "td",
      { class: "n", "data-label": "Completed" },
      job.inputs === null ? completed : `${completed} of ${number(job.inputs)}`,
    ),
    h("td", { class: "n", "data-label": "Duration" }, jobDuration(job)),
    h("td", { class: "n", "data-label": "Cost" }, costCell(job)),
    h("td", { "data-label": "Requester" }, peerName(job.requester)),
    h("td", { "data-label": "Started", title: dateTime(startNs) }, ago(startNs, Date.now())),
  );
}
