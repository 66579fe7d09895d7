// @ts-check
// Onboarding view, shown until the first trace arrives.

/** @import { Page } from "../base/page.js" */
import { getJson, getServices } from "../base/api.js";
import { copyButton, h } from "../base/dom.js";
import { part } from "../base/page.js";
import { commands, doctor, grpcReachedAs, reachedAs } from "./commands.js";

/** Interval between checks for the first trace. */
const LOOK_EACH_MS = 2000;

/** @param {Page} page */
export function firstTrace(page) {
  void waitForTrace(page);
  const about = getJson("/api/zs/about", page.signal);
  return h(
    "section",
    { class: "first", "data-testid": "first-trace" },
    h("h1", {}, "Send your first trace"),
    h("p", { role: "status" }, "No traces yet. This page refreshes when the first trace arrives."),
    part(page, about, ({ otlpHttp, otlpGrpc, sendingNeedsToken }) => {
      if (!otlpHttp) return [h("p", {}, "Send OTLP over gRPC to ", h("code", {}, grpcReachedAs(otlpGrpc, location.hostname)), ".")];
      return commands(reachedAs(otlpHttp, location.hostname), Date.now(), sendingNeedsToken).map(({ title, text, hint }) =>
        h(
          "section",
          { class: "card" },
          h("h2", {}, title),
          h("div", { class: "command" }, h("pre", { tabindex: 0 }, text), copyButton(text, "snippet")),
          hint && h("p", { class: "hint" }, hint),
        ),
      );
    }),
    h("p", {}, "No traces arriving? Run ", h("code", {}, doctor(location.origin)), " to diagnose the problem."),
  );
}

/** @param {Page} page */
async function waitForTrace(page) {
  while (!page.signal.aborted) {
    await new Promise((done) => setTimeout(done, LOOK_EACH_MS));
    if (page.signal.aborted || document.hidden) continue;
    // Keep polling if the server is restarting.
    const services = await getServices(page.signal).catch(() => []);
    if (services.length && !page.signal.aborted) page.navigate(page.url.href);
  }
}
