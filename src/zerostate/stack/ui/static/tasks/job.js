// @ts-check
// Job view: tasks by executor, with stragglers and cost.

/** @import { Job, JobTaskRow } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError } from "../base/api.js";
import { h, notice, svg, untrustedText } from "../base/dom.js";
import { dateTime, duration, number, plural, truncate } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { peerName, shortPeer } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { routePath } from "../base/prefix.js";
import { getJob, getVerdict, taskUrl } from "./api.js";
import { JOB_STATES, dataTable, stateMark } from "./jobs.js";
import { JUDGEMENTS, groupDigits } from "./labels.js";
import { keepFresh, showOnArrival, stderrFigure } from "./progress.js";
import { phasesCard } from "./timeline.js";

const PAGE_SIZE = 50;
const MAX_HIGHLIGHTS = 5;
const MAX_ERROR_CHARS = 200;
const LANE_PX = 14;
const MAX_TIMELINE_PX = 112;
const AXIS_TICKS = 4;

/** @type {Record<string, [string, ((task: JobTaskRow) => number) | null]>} Label and descending sort key. */
const ORDERS = {
  "": ["In submission order", null],
  run: ["Longest first", (task) => task.runNano ?? 0],
  price: ["Most expensive first", (task) => Number(task.price ?? 0)],
};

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
  page.view.replaceChildren(shown[0], verdict, ...shown.slice(1), list.element);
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
 *
 * @param {Page} page
 * @param {Job} job
 * @param {Element} place
 */
async function showVerdict(page, { traceId }, place) {
  try {
    const { judgement, text, reasons, taskId } = await getVerdict(traceId, page.signal);
    const { label, mark } = JUDGEMENTS[judgement];
    const link =
      taskId &&
      h(
        "a",
        { href: taskUrl({ traceId, taskId, sharesTrace: true }), "data-nav": true },
        "View task",
      );
    const summary = h("p", {}, h("span", { class: `mark ${mark}` }, label), " ", text);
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
    failuresCard(job),
    phases,
    executorsCard(job),
    h("div", { class: "cards" }, stragglersCard(job)),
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
  }).flatMap(([name, count]) => (count ? [` · ${number(count)} ${name}`] : []));
  const budget = job.budget === null ? "" : ` of a budget of ${groupDigits(job.budget)}`;
  return h(
    "div",
    { class: "view-head task-head" },
    h("h1", {}, untrustedText(job.name, "", "Job"), " ", stateMark(job.state)),
    h("a", { class: "button", href: `/trace/${job.traceId}`, "data-nav": true }, "View trace"),
    h(
      "p",
      {},
      "Requester: ",
      peerName(job.requester),
      " · ",
      h("span", { class: "task-start" }, dateTime(BigInt(job.startTimeUnixNano))),
      ` · ${job.state === "running" ? "Elapsed" : "Duration"}: ${duration(Number(job.durationNano))}`,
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
      h("strong", {}, groupDigits(job.cost ?? "0")),
      budget,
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
        "The search reached its limit: the earliest tasks are missing from the figures below.",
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

/**
 * @param {Job} job
 * @param {JobTaskRow} task
 */
function urlOf(job, task) {
  return taskUrl({ traceId: job.traceId, taskId: task.taskId, sharesTrace: true });
}

/** @param {JobTaskRow} task */
function labelOf(task) {
  return task.label || task.taskId.slice(0, 13);
}

/** @param {number | null} ns */
function time(ns) {
  return ns === null ? "–" : duration(ns);
}

/** @param {Job} job */
function executorsCard(job) {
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
      groupDigits(executor.cost),
    ];
    return [
      h(
        "tr",
        {},
        h("th", { scope: "row" }, peerName(executor)),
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
  const ticks = Array.from({ length: AXIS_TICKS + 1 }, (_, index) =>
    h("span", {}, index ? duration((job.extentNano * index) / AXIS_TICKS) : "0 s"),
  );
  const legend = ["compiling", "completed", "running", "straggler", "failed"].map((name) =>
    h("span", { class: `job-key ${name}` }, name),
  );
  return h(
    "section",
    { class: "card", "data-testid": "executors" },
    h("h2", {}, "Executors ", h("small", {}, ...legend)),
    ...(rows.length
      ? [dataTable(columns, rows, "job-executors"), h("div", { class: "job-axis hint" }, ...ticks)]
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
      .map((execution) => ({ ...execution, task, lane: 0 })),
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
      h(
        "p",
        {},
        ...tasks.slice(0, MAX_HIGHLIGHTS).map((task) => taskLink(job, task)),
        tasks.length > MAX_HIGHLIGHTS && `and ${number(tasks.length - MAX_HIGHLIGHTS)} more`,
      ),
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

/**
 * @param {Job} job
 * @param {JobTaskRow} task
 */
function taskLink(job, task) {
  return h("a", { href: urlOf(job, task), "data-nav": true }, untrustedText(labelOf(task)));
}

/**
 * @param {Job} job
 * @param {{executor: string | null}} work A task, or one of its executions.
 */
function executorName(job, { executor }) {
  return executor ? peerName(job.executors.find(({ peerId }) => peerId === executor)) : "–";
}

/**
 * Render the task table. Its filters are stored in the URL and survive updates.
 *
 * @param {Page} page
 * @param {Job} job
 */
function taskList(page, job) {
  const params = page.url.searchParams;
  /**
   * @param {string} name
   * @param {string} label
   * @param {string[][]} options
   */
  const select = (name, label, options) =>
    h(
      "select",
      { name, "aria-label": label },
      ...options.map(([value, text]) =>
        h("option", { value, selected: value === params.get(name) }, text),
      ),
    );
  const state = select("state", "State", [
    ["", "Any state"],
    ["straggler", "Straggler"],
    ...Object.entries(JOB_STATES).map(([key, { label }]) => [key, label]),
  ]);
  const executor = select("executor", "Executor", [["", "Any executor"]]);
  const order = select(
    "order",
    "Order",
    Object.entries(ORDERS).map(([key, [label]]) => [key, label]),
  );
  const text = h("input", {
    type: "search",
    name: "q",
    placeholder: "Input or task ID",
    "aria-label": "Filter by input or task ID",
    value: params.get("q") ?? "",
  });
  const count = h("p", { class: "task-count", role: "status" });
  const more = h("button", { type: "button" }, "Show more");
  const body = h("div", { class: "scroll" }, h("table"));
  const columns = [
    ["Input"],
    ["State"],
    ["Executor"],
    ["Wait", "n"],
    ["Run time", "n"],
    ["Price", "n"],
  ];
  let limit = PAGE_SIZE;

  const draw = (isForced = true) => {
    const query = text.value.trim().toLowerCase();
    const tasks = job.tasks.filter(
      (task) =>
        (!state.value ||
          (state.value === "straggler" ? task.isStraggler : task.state === state.value)) &&
        (!executor.value ||
          task.executor === executor.value ||
          task.executions.some((execution) => execution.executor === executor.value)) &&
        `${task.label} ${task.taskId}`.toLowerCase().includes(query),
    );
    const key = ORDERS[order.value][1];
    if (key) tasks.sort((a, b) => key(b) - key(a));
    const table = dataTable(
      columns,
      tasks.slice(0, limit).map((task) => taskRow(job, task)),
      "job-tasks",
    );
    if (isForced) body.replaceChildren(table);
    else refreshElement(body.firstElementChild, table);
    count.textContent =
      tasks.length === job.tasks.length
        ? plural(tasks.length, "task")
        : `${number(tasks.length)} of ${plural(job.tasks.length, "task")}`;
    more.hidden = tasks.length <= limit;
  };
  /** @param {Job} latest */
  const update = (latest) => {
    job = latest;
    const listed = new Set([...executor.options].map((option) => option.value));
    for (const { peerId, service } of job.executors) {
      if (!listed.has(peerId))
        executor.append(
          h(
            "option",
            { value: peerId, selected: !executor.value && peerId === params.get("executor") },
            `${truncate(service ?? "", 30)} ${shortPeer(peerId)}`,
          ),
        );
    }
    draw(job.state !== "running");
  };
  const controls = h(
    "form",
    { class: "task-filter", role: "search", "aria-label": "Filter tasks" },
    state,
    executor,
    order,
    text,
    count,
  );
  controls.addEventListener("submit", (event) => event.preventDefault());
  controls.addEventListener("input", () => {
    const url = new URL(page.url);
    for (const { name, value } of [state, executor, order, text]) {
      if (value) url.searchParams.set(name, value);
      else url.searchParams.delete(name);
    }
    history.replaceState(null, "", url);
    limit = PAGE_SIZE;
    draw();
  });
  more.addEventListener("click", () => {
    limit *= 2;
    draw();
  });
  update(job);
  return {
    element: h(
      "section",
      { class: "card", "data-testid": "tasks" },
      h("h2", {}, "Tasks"),
      controls,
      body,
      more,
    ),
    update,
  };
}

/**
 * @param {Job} job
 * @param {JobTaskRow} task
 */
function taskRow(job, task) {
  return h(
    "tr",
    {},
    h(
      "th",
      { scope: "row" },
      taskLink(job, task),
      task.attempt > 1 && h("small", {}, ` attempt ${task.attempt}`),
    ),
    h(
      "td",
      { "data-label": "State" },
      stateMark(task.state),
      task.error && h("small", {}, " ", untrustedText(task.error.type)),
      task.isStraggler && h("small", {}, " straggler"),
    ),
    h("td", { "data-label": "Executor" }, executorName(job, task)),
    h("td", { class: "n", "data-label": "Wait" }, time(task.waitNano)),
    h("td", { class: "n", "data-label": "Run time" }, time(task.runNano)),
    h(
      "td",
      { class: "n", "data-label": "Price" },
      task.price === null ? "–" : groupDigits(task.price),
    ),
  );
}
