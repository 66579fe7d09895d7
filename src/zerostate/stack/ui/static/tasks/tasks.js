// @ts-check
// Recent tasks of the peer network.

/** @import { TaskList, TaskSummary } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, notice, untrustedText } from "../base/dom.js";
import { ago, dateTime, duration, number, plural, shortId } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { isInUse } from "../base/poll.js";
import { buildUrl, rangeParams, rangePicker, readRange } from "../base/timerange.js";
import { getJobs, getTask, getTasks, taskUrl } from "./api.js";
import { jobsCard } from "./jobs.js";
import { JUDGEMENTS, STATES, groupDigits } from "./labels.js";
import { keepFresh, progressSummary } from "./progress.js";

const PAGE_SIZE = 100;

/** Pause in typing after which the server is searched. */
const TYPING_MS = 300;

/** The API's name for each filter in the URL. */
const FILTERS = { state: "state", verdict: "judgement", q: "text" };

/** @param {Page} page */
export function show(page) {
  setTitle("Tasks");
  const params = page.url.searchParams;
  const range = readRange(params, Date.now());
  const times = {
    start: new Date(range.startMs).toISOString(),
    end: new Date(range.endMs).toISOString(),
  };
  const loadJobs = () => getJobs(new URLSearchParams(times), page.signal);
  let search = new AbortController();
  /** Abort the previous search, and return the page and the loader of the current one. */
  const startSearch = () => {
    search.abort();
    search = new AbortController();
    const signal = AbortSignal.any([page.signal, search.signal]);
    const query = tasksQuery(params, times);
    return { view: { ...page, signal }, load: () => getTasks(query, signal) };
  };
  const first = startSearch();
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Tasks"), rangePicker(page, range)),
    asyncSection(page, Promise.all([first.load(), loadJobs()]), ([found, listed]) => {
      const isFirstPage = !params.get("page");
      const jobs = listed.jobs.length && isFirstPage ? [jobsCard(page, listed, loadJobs)] : [];
      const isEmpty = !found.tasks.length && !listed.jobs.length;
      if (isEmpty && isFirstPage && !isFiltered(params)) return [empty(range.lookback)];
      const count = h("p", { class: "task-count", role: "status" });
      /** @param {ReturnType<typeof startSearch>} current */
      const draw = (current) => (/** @type {TaskList} */ list) => {
        count.textContent = countText(list, params, listed.jobs.length > 0);
        return results(current.view, list, range, current.load);
      };
      const body = h("div", {}, ...draw(first)(found));
      const onChange = () => {
        const next = startSearch();
        count.textContent = "";
        body.replaceChildren(asyncSection(next.view, next.load(), draw(next)));
      };
      return [...jobs, filterForm(page, count, onChange), body];
    }),
  );
}

/** @param {URLSearchParams} params */
function isFiltered(params) {
  return Object.keys(FILTERS).some((name) => params.get(name));
}

/**
 * @param {URLSearchParams} params
 * @param {Record<string, string>} times
 */
function tasksQuery(params, times) {
  const query = new URLSearchParams({ ...times, limit: String(PAGE_SIZE) });
  for (const [name, apiName] of Object.entries({ ...FILTERS, page: "pageToken" })) {
    const value = params.get(name);
    if (value) query.set(apiName, value);
  }
  // Unfiltered, the tasks of one job would fill the page.
  if (!isFiltered(params)) query.set("excludeJobs", "true");
  return query;
}

/**
 * Return the number of tasks, and whether it covers the whole range.
 *
 * @param {TaskList} list
 * @param {URLSearchParams} params
 * @param {boolean} hasJobs
 */
function countText({ tasks, nextPageToken, partial, omittedTasks }, params, hasJobs) {
  const isSearch = isFiltered(params);
  const noun = isSearch ? "matching task" : "task";
  const estimate = tasks.reduce((sum, { samplingWeight = 1 }) => sum + samplingWeight, 0);
  const count = tasks.some(({ samplingWeight }) => samplingWeight)
    ? `A sample of ${number(tasks.length)} of ~${plural(Math.round(estimate), noun)}`
    : plural(tasks.length, noun);
  const isAll = !nextPageToken && !partial && !omittedTasks && !params.get("page");
  const scope = isAll ? "in this time range" : "on this page, which covers part of the time range";
  if (isSearch || !hasJobs) return `${count} ${scope}`;
  return `${count} outside jobs ${scope}. A filter also searches the jobs.`;
}

/**
 * @param {Page} page
 * @param {TaskList} list
 * @param {ReturnType<typeof readRange>} range
 * @param {() => Promise<TaskList>} reload
 */
function results(page, { tasks, omittedTasks, nextPageToken, partial }, range, reload) {
  const params = page.url.searchParams;
  const older =
    nextPageToken &&
    buildUrl("/tasks", {
      ...Object.fromEntries(params),
      ...rangeParams({ ...range, lookback: "" }),
      lookback: "",
      page: nextPageToken,
    });
  const label = isFiltered(params) ? "Search older tasks" : "Older tasks";
  return [
    ...(tasks.length ? taskTable(page, tasks, async () => (await reload()).tasks) : []),
    h(
      "p",
      { class: "pages" },
      older && h("a", { href: older, "data-nav": true }, label),
      partial && " The search reached a limit; results may be incomplete.",
      omittedTasks
        ? ` ${plural(omittedTasks, "older task")} not shown; open their traces to see all.`
        : null,
    ),
  ];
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
 * Render the filters, which are stored in the URL. A change returns to the first page.
 *
 * @param {Page} page
 * @param {HTMLElement} count
 * @param {() => void} onChange
 */
function filterForm(page, count, onChange) {
  const params = page.url.searchParams;
  const labels = (/** @type {Record<string, {label: string}>} */ table) =>
    Object.entries(table).map(([key, { label }]) => [key, label]);
  const state = choice("state", "Any state", labels(STATES), params.get("state"));
  const verdict = choice("verdict", "Any verdict", labels(JUDGEMENTS), params.get("verdict"));
  const text = h("input", {
    type: "search",
    name: "q",
    placeholder: "Program, input, peer or ID",
    "aria-label": "Filter by program, input, peer or ID",
    value: params.get("q") ?? "",
  });
  const form = h(
    "form",
    { class: "task-filter", role: "search", "aria-label": "Filter tasks" },
    state,
    verdict,
    text,
    count,
  );
  const apply = () => {
    if (page.signal.aborted) return;
    params.delete("page");
    for (const { name, value } of [state, verdict, text]) {
      if (value.trim()) params.set(name, value.trim());
      else params.delete(name);
    }
    history.replaceState(null, "", page.url);
    onChange();
  };
  let timer = 0;
  form.addEventListener("input", ({ target }) => {
    clearTimeout(timer);
    timer = setTimeout(apply, target === text ? TYPING_MS : 0);
  });
  form.addEventListener("submit", (event) => event.preventDefault());
  return form;
}

/**
 * Render the task table. The rows of running tasks are refreshed until they end.
 *
 * @param {Page} page
 * @param {TaskSummary[]} tasks
 * @param {() => Promise<TaskSummary[]>} reload
 */
function taskTable(page, tasks, reload) {
  const rows = tasks.map((task) => taskRow(task));
  const isRunning = () => tasks.some((task) => task.state === "running");
  const refresh = async () => {
    const latest = new Map((await reload()).map((task) => [taskUrl(task), task]));
    for (const [index, shown] of tasks.entries()) {
      let task = latest.get(taskUrl(shown));
      if (shown.state !== "running" || isInUse(rows[index])) continue;
      if (!task) {
        // It has ended in a state that the filter excludes, or has moved to another page.
        const ended = await getTask(shown.traceId, page.signal, shown.taskId);
        task = { ...shown, ...ended };
      }
      const row = taskRow(task);
      rows[index].replaceWith(row);
      [tasks[index], rows[index]] = [task, row];
    }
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
 * @param {string[][]} options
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
      task.label && h("span", {}, untrustedText(task.label), " "),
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
