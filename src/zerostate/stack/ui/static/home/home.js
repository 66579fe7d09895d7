// @ts-check
// Overview: the current state, a timeline, incidents, findings, errors, services, recent traces and tasks in a time range.

/** @import { Incident, Incidents, RankedFinding } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Recent, ServiceMetrics } from "./api.js" */
import { firingAlerts } from "../alerts/alerts.js";
import { getJson, getPublished, getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h } from "../base/dom.js";
import { cardUpdate, liveControl } from "../base/live.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { backgroundRefresh } from "../base/poll.js";
import { ofEnvironment, tracesWith } from "../base/queries.js";
import { buildUrl, rangeParams, rangePicker } from "../base/timerange.js";
import { checkHealth } from "../base/warnings.js";
import { drawErrorSummary } from "../errors/groups.js";
import { rankedFindings } from "../findings/findings.js";
import { getAnalysis, refinedSection } from "../findings/refine.js";
import { holdSummary } from "../incidents/holds.js";
import { getIncidents, incidentList } from "../incidents/list.js";
import { samplingNotice } from "../services/sampling.js";
import { environmentPicker } from "../services/environment.js";
import { readView, viewParams } from "../services/urls.js";
import { getTasks } from "../tasks/api.js";
import { getServiceMetrics, newestLoader } from "./api.js";
import { onboarding } from "./onboarding.js";
import { drawTasks, drawTraceGroups, link } from "./lists.js";
import { stoppedServices, verdictOf } from "./model.js";
import { drawServices } from "./services.js";
import { drawTimeline, drawVerdict } from "./status.js";

const MAX_TRACE_GROUPS = 10;
const MAX_TASKS = 6;

/** @param {Incident} incident One whose data has ended may well continue. */
const needsAttention = ({ status }) => status === "ongoing" || status === "no_data";

const allLink = (/** @type {string} */ href) => link(href, "View all");

/** @param {Page} page */
export async function show(page) {
  setTitle("Overview");
  const services = await getServices(page.signal);
  if (page.signal.aborted) return;
  if (!services.length) {
    page.view.replaceChildren(onboarding(page));
    return;
  }
  const range = readView(page.url.searchParams);
  const filters = rangePicker(page, range);
  /** @type {Recent} */
  const recent = { kinds: [] };
  const found = getIncidents(range, page.signal);
  let analyses = analysisCards(page, services, found, recent);
  const current = stateCards(page, services, found, analyses.findings, (environments) =>
    filters.prepend(...environmentPicker(page, environments)),
  );
  const cards = [...current, ...analyses.cards];
  const refreshAnalyses = backgroundRefresh(analyses);
  /** @param {Page} refreshing */
  const load = async (refreshing) => {
    const names = await getServices(page.signal);
    const incidents = getIncidents(readView(page.url.searchParams), refreshing.signal);
    const next = stateCards(refreshing, names, incidents, analyses.findings);
    // The verdict neither waits for an analysis nor fails with it.
    const analysing = refreshAnalyses(async () => {
      const separate = { ...refreshing, pending: [] };
      const result = analysisCards(separate, names, incidents, recent);
      await Promise.allSettled(separate.pending);
      return result;
    });
    await Promise.all(refreshing.pending ?? []);
    analyses = await analysing;
    return [...next, ...analyses.cards];
  };
  /** @param {Page} refreshing */
  const reload = async (refreshing) => {
    const next = await load(refreshing).catch((error) => {
      // The other cards may keep their last figures, but the verdict is a claim about the present.
      const notice = `The overview cannot be refreshed, so incidents may be missing. ${error.message}`;
      cards[0]
        .querySelector(".home-verdict")
        ?.replaceWith(
          drawVerdict(
            page,
            { tone: "warn", title: "The current state is unknown", detail: "", notice },
            false,
          ),
        );
      throw error;
    });
    // A new state must appear even if the pointer rests on the page.
    const state = (/** @type {Element[]} */ [status]) =>
      `${status.querySelector(".home-verdict")?.className} ${status.querySelectorAll("time").length} ${status.querySelectorAll(".incident-notice").length}`;
    const update = cardUpdate(cards, next);
    return (/** @type {boolean} */ isForced) => update(isForced || state(cards) !== state(next));
  };
  const [status, alerts, timeline, past, serviceTable, tasks, findings, errors, traces] = cards;
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head" },
      h("h1", {}, "Overview"),
      range.lookback && liveControl(page, reload),
      filters,
    ),
    h(
      "div",
      { class: "home" },
      h("div", { class: "home-top" }, status, alerts, timeline),
      h("div", {}, past, serviceTable, findings, tasks),
      h("div", {}, errors, traces),
    ),
  );
}

/**
 * Render the cards of the verdict, alerts, timeline, past incidents, services and tasks.
 *
 * @param {Page} page
 * @param {string[]} services
 * @param {Promise<Incidents>} found
 * @param {Promise<RankedFinding[]>} findings
 * @param {(environments: string[]) => void} [onEnvironments]
 */
function stateCards(page, services, found, findings, onEnvironments) {
  const range = readView(page.url.searchParams);
  const context = { range, colour: serviceColours(services), nowMs: Date.now() };
  const { signal } = page;
  const [start, end] = [range.startMs, range.endMs].map((ms) => new Date(ms).toISOString());
  const tasks = getTasks(
    new URLSearchParams({ start, end, limit: String(MAX_TASKS) }),
    signal,
    getPublished,
  );
  const taskCard = card(
    "Recent tasks",
    allLink(buildUrl("/tasks", rangeParams(range))),
    asyncSection(page, tasks, (result) => drawTasks(result.tasks, context)),
  );
  // Hidden unless there are tasks; most users only trace their own services.
  taskCard.hidden = true;
  void tasks
    .then((result) => (taskCard.hidden = !result.tasks.length))
    .catch(() => (taskCard.hidden = false));
  const alertCard = card(
    "Alerts",
    allLink("/alerts"),
    asyncSection(page, getJson("/api/zs/alerts", signal), ({ rules }) => {
      const items = firingAlerts(rules);
      alertCard.toggleAttribute("hidden", !items.length);
      return items;
    }),
  );
  alertCard.hidden = true;
  const metrics = getServiceMetrics(range, signal);
  // Only the first card reports a failure of the incident analysis.
  const events = found.catch(() => null);
  const hasEnvironment = (/** @type {ServiceMetrics} */ { environments = [] }) =>
    !range.environment && environments.length > 1;
  /** @type {(result: Incidents, metrics: ServiceMetrics, isCurrent: boolean) => Node[]} */
  const list = ({ incidents }, figures, isCurrent) =>
    incidentList(
      incidents.filter((each) => needsAttention(each) === isCurrent),
      findings,
      hasEnvironment(figures),
    );
  const statusCard = asyncSection(
    page,
    Promise.all([found, metrics, checkHealth(signal)]),
    ([result, figures, warnings]) => [
      drawVerdict(page, verdictOf(result, figures.current, warnings), !range.lookback),
      ...list(result, figures, true),
      ...holdSummary(result.holds ?? [], hasEnvironment(figures)),
    ],
    "card home-status",
  );
  const timeline = asyncSection(
    page,
    metrics,
    (result) => {
      onEnvironments?.(result.environments ?? []);
      timeline.hidden = !result.services.length;
      return result.services.length ? drawTimeline(page, result, events) : [];
    },
    "card home-timeline",
  );
  const pastCard = card(
    "Past incidents",
    allLink("/incidents"),
    asyncSection(page, Promise.all([events, metrics]), ([result, figures]) => {
      pastCard.toggleAttribute("hidden", (result?.incidents ?? []).every(needsAttention));
      return result ? list(result, figures, false) : [];
    }),
  );
  pastCard.hidden = true;
  pastCard.classList.add("home-past");
  // The first view of the table does not wait for the incidents, which take longer.
  const serviceTable = asyncSection(
    page,
    Promise.all([metrics, page.pending ? events : null]),
    ([figures, known]) => {
      const draw = (/** @type {Incidents | null} */ result) =>
        drawServices(figures, stoppedServices(result?.incidents ?? [], figures.current), context);
      const table = h("div", {}, ...draw(known));
      if (!page.pending)
        void events.then(
          (result) =>
            stoppedServices(result?.incidents ?? [], figures.current).size &&
            table.replaceChildren(...draw(result)),
        );
      return [table, samplingNotice(signal)];
    },
  );
  const serviceCard = card(
    "Services",
    allLink(buildUrl("/services", viewParams(range))),
    serviceTable,
  );
  return [statusCard, alertCard, timeline, pastCard, serviceCard, taskCard];
}

/**
 * Render the cards that may take long: findings, errors and recent traces.
 *
 * @param {Page} page
 * @param {string[]} services
 * @param {Promise<Incidents>} found
 * @param {Recent} recent
 */
function analysisCards(page, services, found, recent) {
  const range = readView(page.url.searchParams);
  const inEnvironment = ofEnvironment(range.environment);
  const context = { range, colour: serviceColours(services), nowMs: Date.now() };
  const { signal } = page;
  const findings = rankedFindings(page, range);
  const errors = getAnalysis("errors", range, signal).then(async (result) => ({
    ...result,
    incidents: (await found.catch(() => null))?.incidents,
  }));
  const cards = [
    card("Findings", null, findings.element),
    card(
      "Errors",
      allLink(buildUrl("/errors", viewParams(range))),
      asyncSection(page, errors, (result) => drawErrorSummary(result, range)),
    ),
    card(
      "Recent traces",
      allLink(
        inEnvironment ? tracesWith(range, inEnvironment) : buildUrl("/search", rangeParams(range)),
      ),
      refinedSection(page, newestLoader(range, MAX_TRACE_GROUPS, signal, recent), ({ kinds }) =>
        drawTraceGroups(kinds.slice(0, MAX_TRACE_GROUPS), context),
      ),
    ),
  ];
  return { cards, findings: findings.all };
}
