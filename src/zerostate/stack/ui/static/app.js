// @ts-check
// Client-side router. Each view derives its entire state from the URL.

/** @import { Key } from "./base/keyboard.js" */
/** @import { Page } from "./base/page.js" */
import { listenForAges, listenForPartial, setStoredReader } from "./base/api.js";
import { ageListener } from "./base/data_age.js";
import { storedReader } from "./base/evaluation.js";
import { notice } from "./base/dom.js";
import { listenForKeys } from "./base/keyboard.js";
import { followCurrentLink, updateLinks, updateNavigation, viewUrl } from "./base/navigation.js";
import { errorNotice } from "./base/page.js";
import { routePath, withPrefix } from "./base/prefix.js";
import { currentVisit, pushEntry, restoreScroll } from "./base/visits.js";
import { checkHealth, showWarnings } from "./base/warnings.js";

/**
 * Lazily loaded views by path; `src/zerostate/stack/ui/routes.py` serves the same paths. A view
 * renders into `page.view` and may export `KEYS` for the keyboard shortcuts dialog.
 *
 * @type {[RegExp, () => Promise<{show: (page: Page) => unknown, KEYS?: Key[]}>][]}
 */
const VIEWS = [
  [/^\/$/, () => import("./home/home.js")],
  [/^\/search$/, () => import("./search/search.js")],
  [/^\/trace\/[^/]*$/, () => import("./trace/trace.js")],
  [/^\/compare$/, () => import("./trace/comparison.js")],
  [/^\/import$/, () => import("./trace/import_view.js")],
  [/^\/incidents$/, () => import("./incidents/history.js")],
  [/^\/incidents\/[^/]*$/, () => import("./incidents/incident.js")],
  [/^\/errors$/, () => import("./errors/errors.js")],
  [/^\/queries$/, () => import("./statements/statements.js")],
  [/^\/queues$/, () => import("./queues/queues.js")],
  [/^\/running$/, () => import("./running/running.js")],
  [/^\/logs$/, () => import("./logs/logs.js")],
  [/^\/services$/, () => import("./services/services.js")],
  [/^\/service$/, () => import("./services/service.js")],
  [/^\/service-metrics$/, () => import("./metrics/metrics.js")],
  [/^\/tasks$/, () => import("./tasks/tasks.js")],
  [/^\/task\/[^/]*$/, () => import("./tasks/task.js")],
  [/^\/job\/[^/]*$/, () => import("./tasks/job.js")],
  [/^\/network$/, () => import("./network/network.js")],
  [/^\/alerts$/, () => import("./alerts/alerts.js")],
  [/^\/about$/, () => import("./about/about.js")],
];

const view = /** @type {HTMLElement} */ (document.getElementById("view"));
let navigation = new AbortController();
let visit = currentVisit();
/** @type {Key[]} */
let viewKeys = [];
listenForPartial((partial) => showWarnings({ partial }));

async function render() {
  navigation.abort();
  navigation = new AbortController();
  showWarnings({ partial: "" });
  setStoredReader(storedReader(view, navigation.signal, render));
  listenForAges(ageListener(view, navigation.signal, render));
  const url = new URL(location.href);
  // Commands link to a job through its trace, which Jaeger can show too.
  if (url.searchParams.has("job") && routePath(url).startsWith("/trace/")) {
    url.pathname = withPrefix(routePath(url).replace("/trace/", "/job/"));
    history.replaceState(history.state, "", url);
  }
  const page = { view, url, visit, signal: navigation.signal, navigate };
  const path = routePath(url).replace(/(.)\/$/, "$1");
  updateLinks(path, url.searchParams);
  // The previous view stays until the next one has loaded. Its controls would act on the new URL.
  for (const child of view.children) child.toggleAttribute("inert", true);
  const load = VIEWS.find(([pattern]) => pattern.test(path))?.[1];
  if (!load) {
    view.replaceChildren(notice("error", "Page not found"));
    return;
  }
  try {
    const { show, KEYS = [] } = await load();
    if (page.signal.aborted) return;
    viewKeys = KEYS;
    await show(page);
    restoreScroll(page);
  } catch (error) {
    if (!page.signal.aborted) view.replaceChildren(errorNotice(error, page));
  }
  if (!page.signal.aborted) updateNavigation(page.signal);
  // After the view's queries, which may be what detects the damage.
  await checkHealth(page.signal);
}

/** @param {string} target An absolute same-origin URL, or a path without the prefix. */
function navigate(target) {
  const url = withPrefix(target);
  // Reloading the current URL must not add a history entry.
  if (new URL(url, location.href).href === location.href) history.replaceState(null, "", url);
  else pushEntry(visit, url);
  enterEntry();
  view.focus({ preventScroll: true });
}

/** Show the history entry that has just become the current one. */
function enterEntry() {
  visit.scrollY = scrollY;
  visit = currentVisit();
  void render();
  scrollTo(0, 0);
}

document.addEventListener("click", (event) => {
  const link = /** @type {Element} */ (event.target).closest("a[data-nav]");
  const plain =
    event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !plain || event.defaultPrevented) return;
  event.preventDefault();
  // Chart links are SVG elements, whose href property is not a string.
  navigate(new URL(link.getAttribute("href") ?? withPrefix("/"), location.href).href);
});

// Following the link would fire popstate, which renders the view again.
document.querySelector(".skip")?.addEventListener("click", (event) => {
  event.preventDefault();
  view.focus();
});

const find = /** @type {HTMLFormElement} */ (document.getElementById("find"));
const findInput = /** @type {HTMLInputElement} */ (document.getElementById("find-id"));
find.addEventListener("submit", async (event) => {
  event.preventDefault();
  const [text, { signal }] = [findInput.value.trim(), navigation];
  if (!text) return;
  const { lookupUrl } = await import("./search/lookup.js");
  const url = await lookupUrl(text, signal);
  // Meanwhile, another view may have been opened, or other text entered.
  if (!signal.aborted && text === findInput.value.trim()) navigate(url);
});

const showKeys = listenForKeys({
  navigate: (path) => navigate(viewUrl(path)),
  searchField: () => view.querySelector("[data-search], input[type=search]") ?? findInput,
  viewKeys: () => viewKeys,
});
document.getElementById("show-keys")?.addEventListener("click", showKeys);

// Every view accepts dropped trace files.
document.addEventListener("dragover", (event) => {
  if (event.dataTransfer?.types.includes("Files")) event.preventDefault();
});
document.addEventListener("drop", async (event) => {
  const files = [...(event.dataTransfer?.files ?? [])];
  if (!files.length) return;
  event.preventDefault();
  const { importFiles } = await import("./trace/import_view.js");
  importFiles(files, navigate);
});

followCurrentLink();
// The browser would restore the position before the view has loaded.
history.scrollRestoration = "manual";
window.addEventListener("popstate", enterEntry);
void render();
