// @ts-check
// Onboarding view, shown until the first trace arrives.

/** @import { Page } from "../base/page.js" */
/** @import { Snippet, Step } from "./commands.js" */
import { getJson, getServices } from "../base/api.js";
import { codeSpans, copyButton, h } from "../base/dom.js";
import { asyncSection } from "../base/page.js";
import { doctorCommand, firstSteps } from "./commands.js";

/** Interval between checks for the first trace. */
const POLL_INTERVAL_MS = 2000;

/** @param {Page} page */
export function onboarding(page) {
  void waitForTrace(page);
  const about = getJson("/api/zs/about", page.signal);
  return h(
    "section",
    { class: "first", "data-testid": "first-trace" },
    h("h1", {}, "Send your first trace"),
    h(
      "p",
      { role: "status" },
      "No traces yet. Take any of these steps; this page changes when the first span arrives.",
    ),
    asyncSection(page, about, (listeners) => {
      const isWindows = navigator.userAgent.includes("Windows");
      const { notes, steps } = firstSteps(listeners, location.origin, isWindows);
      return [
        ...notes.map((note) => h("p", { class: "first-note" }, ...codeSpans(note))),
        ...steps.map(stepCard),
      ];
    }),
    h(
      "p",
      {},
      h("a", { href: "/alerts", "data-nav": true }, "Add a destination"),
      " to be notified of incidents and new errors in Slack, Discord, Teams or ntfy.",
    ),
    h(
      "p",
      {},
      "No traces arriving? Run ",
      h("code", {}, doctorCommand(location.origin)),
      " to diagnose the problem.",
    ),
  );
}

/** @param {Step} step */
function stepCard(step) {
  return h(
    "section",
    { class: "card", "data-testid": "first-step" },
    h("h2", {}, step.title),
    ...snippet(step),
    ...(step.examples ?? []).map((example) =>
      h("details", {}, h("summary", {}, example.title), ...snippet(example)),
    ),
  );
}

/** @param {Snippet} snippet */
function snippet({ title, text, hint }) {
  return [
    h(
      "div",
      { class: "command" },
      h("pre", { tabindex: 0 }, text),
      copyButton(text, `the commands of "${title}"`),
    ),
    hint && h("p", { class: "hint" }, ...codeSpans(hint)),
  ];
}

/** @param {Page} page */
async function waitForTrace(page) {
  while (!page.signal.aborted) {
    await new Promise((done) => setTimeout(done, POLL_INTERVAL_MS));
    if (page.signal.aborted || document.hidden) continue;
    // Keep polling if the server is restarting.
    const services = await getServices(page.signal).catch(() => []);
    if (services.length && !page.signal.aborted) page.navigate(page.url.href);
  }
}
