// @ts-check
// Status view: endpoints, storage, ingestion counters and configuration.

/** @import { Page } from "../base/page.js" */
/** @import { About, Books } from "./labels.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, notice, outside } from "../base/dom.js";
import { ago, minute, number, percent, plural } from "../base/format.js";
import { part, setTitle } from "../base/page.js";
import { doctor, grpcReachedAs, reachedAs } from "../home/commands.js";
import { droppedSpans } from "./dropped.js";
import { accessTo, exports, keptFor, losses, space } from "./labels.js";

/** Threshold for the low disk space warning. */
const LITTLE_FREE_BYTES = 1e9;

/** @param {Page} page */
export function show(page) {
  setTitle("Status");
  const asked = Promise.all([getJson("/api/zs/about", page.signal), getJson("/api/zs/ledger", page.signal)]);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Status")),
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
  const trouble = problem && notice("error", "Storage unavailable", h("p", {}, outside(problem)));
  return [
    ...(trouble ? [trouble] : []),
    h(
      "div",
      { class: "cards about-cards" },
      facts("Server", [
        ["Version", about.version],
        ["Started", `${minute(BigInt(about.startedNs))}, ${ago(BigInt(about.startedNs), Date.now())}`],
        ["OTLP/HTTP endpoint", about.otlpHttp ? copied(reachedAs(about.otlpHttp, location.hostname)) : "disabled"],
        ["OTLP/gRPC endpoint", about.otlpGrpc ? copied(grpcReachedAs(about.otlpGrpc, location.hostname)) : "disabled"],
      ]),
      stored(about, books),
      received(books),
      facts("Network access", about.ports.map((port) => [port.purpose, accessTo(port)])),
      facts("Configuration", [
        ["Data directory", setting("--data", settings.dataDirectory)],
        ["Database", setting("ZEROSTATE_STORE", settings.store)],
        ["Retention", setting("--keep", keptFor(settings.keepSeconds))],
        ["Disk limit", setting("--max-disk", settings.maxBytes && space(settings.maxBytes))],
        ["Log disk limit", setting("--max-log-disk", settings.maxLogBytes && space(settings.maxLogBytes))],
        ["Span limit", setting("--max-spans", settings.maxSpans && number(settings.maxSpans))],
        ["Listen address", setting("--host", settings.host)],
        ["CORS origins", setting("--cors-origin", settings.corsOrigins.join(", "))],
        ["Alert rules", setting("--alerts", settings.alerts)],
        ["Pipelines", setting("--config", settings.pipelines)],
      ]),
    ),
    ...(disk && disk.freeBytes < LITTLE_FREE_BYTES
      ? [h("p", { class: "alert-warning", role: "alert" }, `Low disk space: ${space(disk.freeBytes)} free. Ingestion stops when the disk is full.`)]
      : []),
  ];
}

/**
 * @param {About} about
 * @param {Books} books
 */
function stored({ settings, disk }, { store }) {
  if (settings.store) {
    return facts("Storage", [["Backend", h("span", {}, "ClickHouse at ", outside(settings.store))]]);
  }
  const used = disk && settings.maxBytes ? disk.usedBytes / settings.maxBytes : 0;
  return facts(
    "Storage",
    [
      ["Spans stored", number(store.spans)],
      ["Oldest span", store.oldestNs ? `${minute(BigInt(store.oldestNs))}, ${ago(BigInt(store.oldestNs), Date.now())}` : "none"],
      ["Disk usage", disk && `${space(disk.usedBytes)} (${percent(used)} of limit)`],
      ["Free disk space", disk && `${space(disk.freeBytes)} of ${space(disk.totalBytes)}`],
      ["Expired since startup", plural(store.retiredSpans, "span")],
    ],
    h(
      "p",
      { class: "hint" },
      "To extend retention, restart with ",
      h("code", {}, "--keep 30d"),
      " and, if the disk limit is reached first, ",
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
    "Ingestion since startup",
    [
      ["Spans received", number(books.receivedSpans)],
      ["Spans stored", number(books.storedSpans)],
      ["Log records stored", number(books.storedLogs)],
      ["Spans queued", number(books.queuedSpans)],
    ],
    sent.length > 0 && h("h3", {}, "Exporters"),
    sent.length > 0 && h("dl", {}, ...sent.map(([name, counts]) => h("div", {}, h("dt", {}, outside(name)), h("dd", {}, counts)))),
    lost.length ? h("h3", {}, "Dropped or rejected") : h("p", { class: "hint" }, "No data dropped or rejected. To check client-side sampling and drops, run ", h("code", {}, doctor(location.origin)), " in the service's environment."),
    lost.length > 0 && h("ul", { class: "entries" }, ...rows),
  );
}

/**
 * Render a card of name/value pairs, omitting null values.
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
 * @param {string} option The flag or environment variable that sets it.
 * @param {string | number | null} value
 */
function setting(option, value) {
  return h("span", {}, value ? outside(String(value)) : h("span", { class: "nothing" }, "not set"), " ", h("code", { class: "option" }, option));
}

/** @param {string} address */
function copied(address) {
  return h("span", {}, h("code", {}, address), " ", copyButton(address, "endpoint"));
}
