// @ts-check
// Job view: tasks by executor, with stragglers and cost.

/** @import { Job, JobTaskRow } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError } from "../base/api.js";
import { h, notice, untrustedText } from "../base/dom.js";
import { dateTime, number, plural, truncate } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { routePath } from "../base/prefix.js";
import { getJob, getVerdict, taskUrl } from "./api.js";
import { executorName, taskLink, taskLinks, time } from "./job_cells.js";
import { executorsCard } from "./job_executors.js";
import { movesCard, stopNote, unpaidCard } from "./job_notices.js";
import { taskList } from "./job_tasks.js";
import { jobDuration, jobMark } from "./jobs.js";
import { JUDGEMENTS, PAYMENT_MISSING, SIGNATURES_ONLY, groupDigits } from "./labels.js";
import { keepFresh, showOnArrival, stderrFigure } from "./progress.js";
import { phasesCard } from "./timeline.js";

const MAX_HIGHLIGHTS = 5;
const MAX_SUSPECTS = 30;
const MAX_ERROR_CHARS = 200;

/** @param {Page} page */
export async function show(page) {
  const traceId = decodeURIComponent(routePath(page.url).split("/")[2] ?? "");
  const load = () => getJob(traceId, page.signal, page.url.searchParams.get("job"));
  setTitle("Job");
  page.view.replaceChildren(h("p", { class: "loading" }, "Loading job…"));
  let job;
  try {
    job = await load();
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    page.view.replaceChildren(
      notice(
        "empty",
        "Job not found",
        h("p", {}, `Server response: ${error.message}.`),
        showOnArrival(page, load, show),
        h("p", {}, h("a", { href: "/tasks", "data-nav": true }, "All jobs and tasks")),
      ),
    );
    return;
  }
  if (page.signal.aborted) return;
  setTitle(`Job ${truncate(job.name, 40)}`);
  const shown = sections(job);
  const list = taskList(page, job);
  const verdict = h("section", { hidden: true });
  page.view.replaceChildren(...shown, verdict, list.element);
  if (job.state !== "running") return void showVerdict(page, job, verdict);
  page.view.append(
    keepFresh(page, async () => {
      const latest = await load();
      if (page.signal.aborted) return false;
      for (const [index, next] of sections(latest).entries()) {
        // The last refresh must apply even to a section that is in use.
        if (latest.state === "running") refreshElement(shown[index], next);
        else shown[index].replaceWith(next);
        if (next.isConnected) shown[index] = next;
      }
      list.update(latest);
      if (latest.state !== "running") void showVerdict(page, latest, verdict);
      return latest.state === "running";
    }),
  );
}

/**
 * Replace `place` with the verdict on all tasks, which takes longer than the rest of the page.
 * A contradiction moves to the top.
 *
 * @param {Page} page
 * @param {Job} job
 * @param {Element} place
 */
async function showVerdict(page, { traceId, state, suspectOutputs }, place) {
  try {
    const { judgement, verdict, text, reasons, taskId } = await getVerdict(traceId, page.signal);
    const isQualified = judgement === "confirmed" && (state !== "completed" || suspectOutputs > 0);
    const usual = verdict === "unpaid" ? PAYMENT_MISSING : JUDGEMENTS[judgement];
    const { label, mark } = isQualified ? SIGNATURES_ONLY : usual;
    const link =
      taskId &&
      h(
        "a",
        { href: taskUrl({ traceId, taskId, sharesTrace: true }), "data-nav": true },
        "View task",
      );
    const summary = h("p", {}, h("span", { class: `mark ${mark}` }, label), " ", text);
    if (judgement === "contradicts") page.view.querySelector(".task-head")?.after(place);
    place.replaceWith(
      h(
        "section",
        { class: `card verdict ${judgement}`, "data-testid": "verdict" },
        summary,
        reasons.length > 0 && h("p", {}, untrustedText(reasons[0]), " ", link),
      ),
    );
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return;
    place.replaceWith(
      h(
        "p",
        { class: "hint" },
        "The server could not verify this job. Run ",
        h("code", {}, `zerostate trace verify ${traceId}`),
      ),
    );
  }
}

/** @param {Job} job */
function sections(job) {
  const phases = phasesCard(
    job.programPhases,
    `Cost outside these phases, including base prices: ${groupDigits(job.costOutsidePhases)}`,
  );
  return [
    head(job),
    suspectsCard(job),
    unreproducedCard(job),
    failuresCard(job),
    movesCard(job),
    unpaidCard(job),
    executorsCard(job),
    phases,
    stragglersCard(job),
  ];
}

/** @param {Job} job */
function head(job) {
  const completed = job.completed ?? 0;
  const counts = Object.entries({
    failed: job.failed,
    running: job.running,
    queued: job.queued,
    retried: job.retried,
    moved: job.moved,
  }).flatMap(([name, count]) => (count ? [` · ${number(count)} ${name}`] : []));
  const budget = job.budget === null ? "" : ` of a budget of ${groupDigits(job.budget)}`;
  return h(
    "div",
    { class: "view-head task-head" },
    h("h1", {}, untrustedText(job.name, "", "Job"), " ", jobMark(job)),
    h("a", { class: "button", href: `/trace/${job.traceId}`, "data-nav": true }, "View trace"),
    h(
      "p",
      {},
      "Requester: ",
      peerName(job.requester),
      " · ",
      h("span", { class: "task-start" }, dateTime(BigInt(job.startTimeUnixNano))),
      ` · ${job.state === "running" ? "Elapsed" : "Duration"}: ${jobDuration(job)}`,
      job.runs > 1 && ` in ${job.runs} runs`,
    ),
    h(
      "p",
      { class: "job-totals", "data-testid": "totals" },
      job.inputs !== null &&
        h("progress", { max: job.inputs, value: completed, "aria-label": "Completed inputs" }),
      h(
        "strong",
        {},
        job.inputs === null ? number(completed) : `${number(completed)} of ${number(job.inputs)}`,
      ),
      " completed",
      ...counts,
      " · Cost: ",
      h("strong", {}, groupDigits(job.paidCost ?? "0")),
      budget,
      job.unpaidCost !== "0" && `, and ${groupDigits(job.unpaidCost)} more is owed`,
    ),
    stopNote(job),
    h(
      "p",
      { "data-testid": "checked" },
      `${number(job.checkedResults)} of ${plural(job.results, "result")} checked by re-execution.`,
    ),
    job.waiting.length > 0 &&
      h(
        "p",
        { "data-testid": "waiting" },
        h("span", { class: "mark warn" }, "Waiting"),
        " ",
        untrustedText(job.waiting.join("; ")),
      ),
    job.summary && h("p", { "data-testid": "summary" }, job.summary),
    job.partial &&
      h(
        "p",
        {},
        "The search reached its limit: the earliest tasks are missing from the checks, retries and debts above, and from the figures below.",
      ),
    job.checksCost !== "0" &&
      h(
        "p",
        {},
        `Spot checks by other executors cost ${groupDigits(job.checksCost)}, which the figures below do not include.`,
      ),
    job.tasksCost !== job.cost &&
      h("p", {}, `The tasks in this trace account for a cost of ${groupDigits(job.tasksCost)}.`),
  );
}

/** @param {Job} job */
function suspectsCard(job) {
  if (!job.suspectOutputs) return h("div", { hidden: true });
  const byExecutor = Map.groupBy(
    job.tasks.filter((task) => task.isSuspect),
    (task) => task.executor,
  );
  const entries = [...byExecutor].map(([executor, tasks]) =>
    h(
      "li",
      {},
      h(
        "p",
        {},
        h(
          "span",
          {},
          executorName(job, { executor }),
          " returned a wrong result in a spot check, and these of its outputs were not checked:",
        ),
      ),
      taskLinks(job, tasks, MAX_SUSPECTS, "Suspect"),
    ),
  );
  return h(
    "section",
    { class: "card task-failure", "data-testid": "suspects" },
    h("h2", {}, `${plural(job.suspectOutputs, "output")} may be wrong`),
    h("ul", { class: "entries" }, ...entries),
    h(
      "p",
      { class: "hint" },
      "To run them on other executors, repeat ",
      h("code", {}, "zerostate task map"),
      ".",
    ),
  );
}

/** @param {Job} job */
function unreproducedCard(job) {
  const entries = job.executors
    .filter(({ unreproduced }) => unreproduced)
    .map((executor) =>
      h(
        "li",
        {},
        h("p", {}, peerName(executor), h("span", {}, plural(executor.unreproduced ?? 0, "result"))),
      ),
    );
  if (!entries.length) return h("div", { hidden: true });
  return h(
    "section",
    { class: "card task-failure", "data-testid": "unreproduced" },
    h("h2", {}, "Results that were not reproduced"),
    h("ul", { class: "entries" }, ...entries),
    h(
      "p",
      { class: "hint" },
      "A spot check or another executor had a different outcome, output or price for the same input.",
    ),
  );
}

/** @param {Job} job */
function stragglersCard(job) {
  const tasks = job.tasks
    .filter((task) => task.isStraggler)
    .sort((a, b) => (b.runNano ?? 0) - (a.runNano ?? 0));
  if (!tasks.length) return h("div", { hidden: true });
  const count =
    tasks.length > MAX_HIGHLIGHTS
      ? `${MAX_HIGHLIGHTS} of ${plural(tasks.length, "task")}`
      : plural(tasks.length, "task");
  const entry = (/** @type {JobTaskRow} */ task) => {
    const [slowest] = task.executions
      .filter(({ isStraggler }) => isStraggler)
      .sort((a, b) => b.durationNano - a.durationNano);
    const isOvertaken = task.state === "completed" && slowest.executor !== task.executor;
    return h(
      "li",
      {},
      h(
        "p",
        {},
        taskLink(job, task),
        h("span", {}, time(task.runNano), task.state === "running" && " so far"),
        executorName(job, slowest),
        isOvertaken && h("span", {}, "completed by ", executorName(job, task)),
      ),
    );
  };
  return h(
    "section",
    { class: "card", "data-testid": "stragglers" },
    h(
      "h2",
      {},
      "Stragglers ",
      h(
        "small",
        {},
        count,
        ` above ${time(job.stragglerNano)}; the median run time is ${time(job.medianNano)}`,
      ),
    ),
    h("ul", { class: "entries" }, ...tasks.slice(0, MAX_HIGHLIGHTS).map(entry)),
  );
}

/** @param {Job} job */
function failuresCard(job) {
  if (!job.failures.length) return h("div", { hidden: true });
  const failed = job.tasks.filter((task) => task.failureGroup !== null);
  const entries = job.failures.slice(0, MAX_HIGHLIGHTS).map((failure, index) => {
    const tasks = failed.filter((task) => task.failureGroup === index);
    return h(
      "li",
      {},
      h(
        "p",
        {},
        h("strong", {}, plural(tasks.length, "task")),
        untrustedText(truncate(failure.message || failure.type, MAX_ERROR_CHARS), "task-error", ""),
      ),
      taskLinks(job, tasks, MAX_HIGHLIGHTS),
      stderrFigure(failure),
    );
  });
  const shown =
    job.failures.length > MAX_HIGHLIGHTS ? `; the ${MAX_HIGHLIGHTS} most frequent are shown` : "";
  return h(
    "section",
    { class: "card task-failure", "data-testid": "failures" },
    h(
      "h2",
      {},
      "Failures ",
      h(
        "small",
        {},
        `${plural(failed.length, "task")}, ${plural(job.failures.length, "cause")}${shown}`,
      ),
    ),
    h("ul", { class: "entries" }, ...entries),
  );
}
