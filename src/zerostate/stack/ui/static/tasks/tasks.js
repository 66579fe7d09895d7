// @ts-check
// Recent tasks of the peer network.

/** @import { TaskSummary } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, notice, untrustedText } from "../base/dom.js";
import { ago, dateTime, duration, plural, shortId } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { isInUse } from "../base/poll.js";
import { buildUrl, rangeParams, rangePicker, readRange } from "../base/timerange.js";
import { getJobs, getTasks, taskUrl } from "./api.js";
import { matches } from "./filter.js";
import { jobsCard } from "./jobs.js";
import { JUDGEMENTS, STATES, groupDigits } from "./labels.js";
import { keepFresh, progressSummary } from "./progress.js";

const PAGE_SIZE = 100;

/** @param {Page} page */
export function show(page) {
  setTitle("Tasks");
  const params = page.url.searchParams;
  const range = readRange(params, Date.now());
  const query = new URLSearchParams({
    start: new Date(range.startMs).toISOString(),
    end: new Date(range.endMs).toISOString(),
  });
  const jobsQuery = new URLSearchParams(query);
  const loadJobs = () => getJobs(jobsQuery, page.signal);
  query.set("limit", String(PAGE_SIZE));
  query.set("excludeJobs", "true");
  const after = params.get("page");
  if (after) query.set("pageToken", after);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Tasks"), rangePicker(page, range)),
    asyncSection(
      page,
      Promise.all([getTasks(query, page.signal), loadJobs()]),
      ([{ tasks, omittedTasks, nextPageToken, partial }, listed]) => {
        const jobs = listed.jobs.length && !after ? [jobsCard(page, listed, loadJobs)] : [];
        if (!tasks.length && !after) return jobs.length ? jobs : [empty(range.lookback)];
        const older =
          nextPageToken &&
          buildUrl("/tasks", {
            ...Object.fromEntries(params),
            ...rangeParams({ ...range, lookback: "" }),
            lookback: "",
            page: nextPageToken,
          });
        return [
          ...jobs,
          ...filtered(page, tasks, async () => (await getTasks(query, page.signal)).tasks),
          h(
            "p",
            { class: "pages" },
            older && h("a", { href: older, "data-nav": true }, "Older tasks"),
            partial && " Search timed out; results may be incomplete.",
            omittedTasks
              ? ` ${plural(omittedTasks, "older task")} not shown; open their traces to see all.`
              : null,
          ),
        ];
      },
    ),
  );
}

/** @param {string} lookback */
function empty(lookback) {
  return notice(
    "empty",
    "No tasks in this time range",
    h(
      "p",
      {},
      "Tasks are programs that ZeroState peers execute for each other, with signed receipts, payments and end-to-end traces.",
    ),
    h(
      "p",
      {},
      "To run an example locally, use ",
      h("code", {}, "zerostate demo"),
      ". The demo starts a separate web UI.",
    ),
    h("p", {}, "Tracing your own services does not require tasks."),
    lookback !== "30d" &&
      h(
        "p",
        {},
        h("a", { href: "/tasks?lookback=30d", "data-nav": true }, "Show the last 30 days"),
      ),
  );
}

/**
 * Render the task table with its filters, which are stored in the URL. The rows of running
 * tasks are refreshed until they end.
 *
 * @param {Page} page
 * @param {TaskSummary[]} tasks
 * @param {() => Promise<TaskSummary[]>} reload
 */
function filtered(page, tasks, reload) {
  const rows = tasks.map((task) => taskRow(task));
  const params = page.url.searchParams;
  const state = choice(
    "state",
    "Any state",
    Object.entries(STATES).map(([key, { label }]) => [key, label]),
    params.get("state"),
  );
  const verdict = choice(
    "verdict",
    "Any verdict",
    Object.entries(JUDGEMENTS).map(([key, { label }]) => [key, label]),
    params.get("verdict"),
  );
  const text = h("input", {
    type: "search",
    name: "q",
    placeholder: "Program, peer or ID",
    "aria-label": "Filter by program, peer or ID",
    value: params.get("q") ?? "",
  });
  const count = h("p", { class: "task-count", role: "status" });
  const apply = () => {
    const filter = { state: state.value, verdict: verdict.value, q: text.value.trim() };
    let shown = 0;
    for (const [index, task] of tasks.entries()) {
      const isShown = matches(task, filter);
      rows[index].hidden = !isShown;
      shown += Number(isShown);
    }
    count.textContent =
      shown === tasks.length
        ? plural(shown, "task")
        : `${shown} of ${plural(tasks.length, "task")}`;
    const url = new URL(page.url);
    for (const [name, value] of Object.entries(filter)) {
      if (value) url.searchParams.set(name, value);
      else url.searchParams.delete(name);
    }
    history.replaceState(null, "", url);
  };
  const controls = h(
    "form",
    { class: "task-filter", role: "search", "aria-label": "Filter tasks" },
    state,
    verdict,
    text,
    count,
  );
  controls.addEventListener("input", apply);
  controls.addEventListener("submit", (event) => event.preventDefault());
  apply();
  const isRunning = () => tasks.some((task) => task.state === "running");
  const refresh = async () => {
    const latest = new Map((await reload()).map((task) => [taskUrl(task), task]));
    for (const [index, shown] of tasks.entries()) {
      const task = latest.get(taskUrl(shown));
      if (!task || shown.state !== "running" || isInUse(rows[index])) continue;
      const row = taskRow(task);
      rows[index].replaceWith(row);
      [tasks[index], rows[index]] = [task, row];
    }
    if (!page.signal.aborted) apply();
    return isRunning();
  };
  const columns = [
    ["Task"],
    ["State"],
    ["Verdict"],
    ["Duration", "n"],
    ["Price", "n"],
    ["Executor", "wide"],
    ["Requester", "wide"],
    ["Started", "wide"],
  ];
  return [
    controls,
    h(
      "div",
      { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Tasks" },
      h(
        "table",
        { class: "data tasks blocks" },
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            ...columns.map(([name, className]) =>
              h("th", { scope: "col", class: className ?? "" }, name),
            ),
          ),
        ),
        h("tbody", {}, ...rows),
      ),
    ),
    ...(isRunning() ? [keepFresh(page, refresh)] : []),
  ];
}

/**
 * @param {string} name
 * @param {string} any
 * @param {[string, string][]} options
 * @param {string | null} chosen
 */
function choice(name, any, options, chosen) {
  return h(
    "select",
    { name, "aria-label": any },
    h("option", { value: "" }, any),
    ...options.map(([key, label]) => h("option", { value: key, selected: key === chosen }, label)),
  );
}

/** @param {TaskSummary} task */
function taskRow(task) {
  const [state, verdict] = [STATES[task.state], JUDGEMENTS[task.judgement]];
  const isConfirmed = task.judgement === "confirmed";
  const tookNs = task.durationNano ?? task.elapsedNano;
  const startNs = BigInt(task.startTimeUnixNano);
  return h(
    "tr",
    { "data-trace": task.traceId },
    h(
      "th",
      { scope: "row" },
      h(
        "a",
        { href: taskUrl(task), "data-nav": true },
        untrustedText(task.program ?? "", "", "task"),
      ),
      " ",
      h("small", { class: "mono" }, shortId(task.traceId)),
    ),
    h(
      "td",
      { "data-label": "State" },
      h("span", { class: `mark ${state.mark}`, title: state.title }, state.label),
      task.error && h("small", {}, " ", untrustedText(task.error.type)),
      task.progress && progressSummary(task.progress),
    ),
    h(
      "td",
      { "data-label": "Verdict" },
      h(
        "span",
        {
          class: `mark ${verdict.mark}`,
          title: isConfirmed ? `Signatures and amounts agree. ${task.rerunText}` : task.why,
        },
        verdict.label,
      ),
      isConfirmed &&
        h(
          "small",
          {},
          task.rerun === "confirmed"
            ? " re-executed"
            : task.rerun === "replaced"
              ? " reassigned after a mismatch"
              : " signatures only",
        ),
    ),
    h(
      "td",
      { class: "n", "data-label": "Duration" },
      tookNs === null ? "–" : duration(Number(tookNs)),
    ),
    h(
      "td",
      { class: "n", "data-label": "Price" },
      task.price === null ? "–" : groupDigits(task.price),
    ),
    h("td", { class: "wide" }, peerName(task.executor)),
    h("td", { class: "wide" }, peerName(task.requester)),
    h("td", { class: "wide", title: dateTime(startNs) }, ago(startNs, Date.now())),
  );
}
