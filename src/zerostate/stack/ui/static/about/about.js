// @ts-check
// The stack itself: where it is reached, what it holds, what it did not store, its settings.

/** @import { Page } from "../base/page.js" */
/** @import { About, Books } from "./labels.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, notice, outside } from "../base/dom.js";
import { ago, minute, number, percent, plural } from "../base/format.js";
import { part, setTitle } from "../base/page.js";
import { doctor, grpcReachedAs, reachedAs } from "../home/commands.js";
import { droppedSpans } from "./dropped.js";
import { accessTo, exports, keptFor, losses, space } from "./labels.js";

/** Free space below which the reader is warned. */
const LITTLE_FREE_BYTES = 1e9;

/** @param {Page} page */
export function show(page) {
  setTitle("About");
  const asked = Promise.all([getJson("/api/zs/about", page.signal), getJson("/api/zs/ledger", page.signal)]);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "About this stack")),
    part(page, asked, ([about, books]) => draw(about, books)),
    part(page, getJson("/api/zs/dropped-spans", page.signal), ({ spans }) => droppedSpans(spans), "about-dropped"),
  );
}

/**
 * @param {About} about
 * @param {Books} books
 */
function draw(about, books) {
  const { settings, disk, problem } = about;
  const trouble = problem && notice("error", "Spans cannot be stored now", h("p", {}, outside(problem)));
  return [
    ...(trouble ? [trouble] : []),
    h(
      "div",
      { class: "cards about-cards" },
      facts("Stack", [
        ["Version", about.version],
        ["Started", `${minute(BigInt(about.startedNs))}, ${ago(BigInt(about.startedNs), Date.now())}`],
        ["Receives OTLP/HTTP at", about.otlpHttp ? copied(reachedAs(about.otlpHttp, location.hostname)) : "no address"],
        ["Receives OTLP/gRPC at", about.otlpGrpc ? copied(grpcReachedAs(about.otlpGrpc, location.hostname)) : "no address"],
      ]),
      stored(about, books),
      received(books),
      facts("Who can reach it", about.ports.map((port) => [port.purpose, accessTo(port)])),
      facts("Settings", [
        ["Data directory", setting("--data", settings.dataDirectory)],
        ["Database", setting("ZEROSTATE_STORE", settings.store)],
        ["Traces are kept for", setting("--keep", keptFor(settings.keepSeconds))],
        ["Disk space, at most", setting("--max-disk", settings.maxBytes && space(settings.maxBytes))],
        ["For logs, at most", setting("--max-log-disk", settings.maxLogBytes && space(settings.maxLogBytes))],
        ["Spans, at most", setting("--max-spans", settings.maxSpans && number(settings.maxSpans))],
        ["Listens on", setting("--host", settings.host)],
        ["Web pages that may send spans", setting("--cors-origin", settings.corsOrigins.join(", "))],
        ["Rules for alerts", setting("--alerts", settings.alerts)],
        ["Pipelines", setting("--config", settings.pipelines)],
      ]),
    ),
    ...(disk && disk.freeBytes < LITTLE_FREE_BYTES
      ? [h("p", { class: "alert-warning", role: "alert" }, `Only ${space(disk.freeBytes)} of the disk are free. If it is full, no more spans are stored.`)]
      : []),
  ];
}

/**
 * @param {About} about
 * @param {Books} books
 */
function stored({ settings, disk }, { store }) {
  if (settings.store) {
    return facts("Traces", [["Are kept by", h("span", {}, "ClickHouse at ", outside(settings.store), ", which knows their size and number")]]);
  }
  const used = disk && settings.maxBytes ? disk.usedBytes / settings.maxBytes : 0;
  return facts(
    "Traces",
    [
      ["Spans stored", number(store.spans)],
      ["Go back to", store.oldestNs ? `${minute(BigInt(store.oldestNs))}, ${ago(BigInt(store.oldestNs), Date.now())}` : "no spans yet"],
      ["Disk space used", disk && `${space(disk.usedBytes)}, ${percent(used)} of what is allowed`],
      ["Free on the disk", disk && `${space(disk.freeBytes)} of ${space(disk.totalBytes)}`],
      ["Deleted since the start", store.retiredSpans ? `the oldest ${plural(store.retiredSpans, "span")}` : "nothing"],
    ],
    h(
      "p",
      { class: "hint" },
      "To keep traces for longer, start the stack with ",
      h("code", {}, "--keep 30d"),
      " and, if space is what limits it, ",
      h("code", {}, "--max-disk 50GB"),
      ".",
    ),
  );
}

/** @param {Books} books */
function received(books) {
  const lost = losses(books);
  const sent = exports(books);
  const rows = lost.map(({ count, what, why, advice }) =>
    h("li", {}, h("p", { class: "main" }, `${plural(count, what)}: ${why}`), h("p", {}, advice)),
  );
  return facts(
    "Received since the start",
    [
      ["Spans received", number(books.receivedSpans)],
      ["Stored", number(books.storedSpans)],
      ["Log records stored", number(books.storedLogs)],
      ["About to be stored", number(books.queuedSpans)],
    ],
    sent.length > 0 && h("h3", {}, "Exporters"),
    sent.length > 0 && h("dl", {}, ...sent.map(([name, counts]) => h("div", {}, h("dt", {}, outside(name)), h("dd", {}, counts)))),
    lost.length ? h("h3", {}, "Not stored") : h("p", { class: "hint" }, "Nothing was dropped or refused. To see what a service samples or drops itself, run ", h("code", {}, doctor(location.origin)), " beside it."),
    lost.length > 0 && h("ul", { class: "entries" }, ...rows),
  );
}

/**
 * A card with names and values; those without a value are left out.
 *
 * @param {string} title
 * @param {[string, Node | string | null][]} rows
 * @param {...(Node | false)} rest
 */
function facts(title, rows, ...rest) {
  const known = rows.filter(([, value]) => value !== null);
  return h(
    "section",
    { class: "card about-card" },
    h("h2", {}, title),
    h("dl", {}, ...known.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
    ...rest,
  );
}

/**
 * @param {string} option Where it is set.
 * @param {string | number | null} value
 */
function setting(option, value) {
  return h("span", {}, value ? outside(String(value)) : h("span", { class: "nothing" }, "not set"), " ", h("code", { class: "option" }, option));
}

/** @param {string} address */
function copied(address) {
  return h("span", {}, h("code", {}, address), " ", copyButton(address, "the address"));
}
