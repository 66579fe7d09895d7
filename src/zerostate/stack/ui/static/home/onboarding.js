// @ts-check
// Onboarding view, shown until the first trace arrives.

/** @import { Page } from "../base/page.js" */
import { getJson, getServices } from "../base/api.js";
import { copyButton, h } from "../base/dom.js";
import { asyncSection } from "../base/page.js";
import { commands, doctorCommand, externalGrpcEndpoint, externalUrl } from "./commands.js";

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
    h("p", { role: "status" }, "No traces yet. This page refreshes when the first trace arrives."),
    asyncSection(page, about, ({ otlpHttp, otlpGrpc, sendingNeedsToken }) => {
      if (!otlpHttp)
        return [
          h(
            "p",
            {},
            "Send OTLP over gRPC to ",
            h("code", {}, externalGrpcEndpoint(otlpGrpc, location.hostname)),
            ".",
          ),
        ];
      const isWindows = navigator.userAgent.includes("Windows");
      return commands(
        externalUrl(otlpHttp, location.hostname),
        Date.now(),
        sendingNeedsToken,
        isWindows,
      ).map(({ title, text, hint }) =>
        h(
          "section",
          { class: "card" },
          h("h2", {}, title),
          h(
            "div",
            { class: "command" },
            h("pre", { tabindex: 0 }, text),
            copyButton(text, "snippet"),
          ),
          hint &&
            h(
              "p",
              { class: "hint" },
              ...hint.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part)),
            ),
        ),
      );
    }),
    h(
      "p",
      {},
      "No traces arriving? Run ",
      h("code", {}, doctorCommand(location.origin)),
      " to diagnose the problem.",
    ),
  );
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
