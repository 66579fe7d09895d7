// @ts-check
// The table of a job's tasks, with its filters.

/** @import { Job, JobTaskRow } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, untrustedText } from "../base/dom.js";
import { number, plural, truncate } from "../base/format.js";
import { shortPeer } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { executorName, taskLink, time } from "./job_cells.js";
import { JOB_STATES, dataTable, stateMark } from "./jobs.js";
import { groupDigits } from "./labels.js";

const PAGE_SIZE = 50;

/** @type {Record<string, [string, ((task: JobTaskRow) => number) | null]>} Label and descending sort key. */
const ORDERS = {
  "": ["In submission order", null],
  run: ["Longest first", (task) => task.runNano ?? 0],
  price: ["Most expensive first", (task) => Number(task.price ?? 0)],
};

/** @type {Record<string, (task: JobTaskRow) => boolean>} Filters that are more than a state. */
const KINDS = {
  "": () => true,
  straggler: (task) => task.isStraggler,
  suspect: (task) => task.isSuspect,
  unpaid: (task) => task.isUnpaid,
  retried: (task) => task.state === "retried" || task.moves.length > 0,
};

/**
 * Render the task table. Its filters are stored in the URL and survive updates.
 *
 * @param {Page} page
 * @param {Job} job
 */
export function taskList(page, job) {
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
    ["suspect", "Suspect"],
    ...Object.entries(JOB_STATES).map(([key, { label }]) => [
      key,
      key === "retried" ? "Retried or moved" : label,
    ]),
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
        (KINDS[state.value]?.(task) ?? task.state === state.value) &&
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
      task.isSuspect ? h("span", { class: "mark error" }, "Suspect") : stateMark(task.state),
      task.error && h("small", {}, " ", untrustedText(task.error.type)),
      task.isOverBudget && h("small", {}, " its share of the budget was too small"),
      task.isStraggler && h("small", {}, " straggler"),
    ),
    h(
      "td",
      { "data-label": "Executor" },
      executorName(job, task),
      ...task.moves.map(({ fromExecutor }) =>
        h("small", {}, " moved from ", executorName(job, { executor: fromExecutor })),
      ),
    ),
    h("td", { class: "n", "data-label": "Wait" }, time(task.waitNano)),
    h("td", { class: "n", "data-label": "Run time" }, time(task.runNano)),
    h(
      "td",
      { class: "n", "data-label": "Price" },
      task.price === null ? "–" : groupDigits(task.price),
    ),
  );
}
