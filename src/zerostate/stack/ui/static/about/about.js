// @ts-check
// Status view: endpoints, storage, ingestion counters and configuration.

/** @import { About, LedgerCounts } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, notice, untrustedText } from "../base/dom.js";
import { ago, dateMinute, number, percent, plural } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { doctorCommand, externalGrpcEndpoint, externalUrl } from "../home/commands.js";
import { droppedSpans } from "./dropped.js";
import { describeAccess, diskSize, exporterSummaries, formatRetention, losses } from "./labels.js";

/** Threshold for the low disk space warning. */
const LOW_DISK_BYTES = 1e9;

/** @param {Page} page */
export function show(page) {
  setTitle("Status");
  const responses = Promise.all([
    getJson("/api/zs/about", page.signal),
    getJson("/api/zs/ledger", page.signal),
    getJson("/api/zs/evaluation", page.signal),
  ]);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Status")),
    asyncSection(page, responses, ([about, ledger, { storedBytes }]) =>
      draw(about, ledger, storedBytes),
    ),
    asyncSection(
      page,
      getJson("/api/zs/dropped-spans", page.signal),
      ({ spans }) => droppedSpans(spans),
      "about-dropped",
    ),
  );
}

/**
 * @param {About} about
 * @param {LedgerCounts} ledger
 * @param {number} derivedBytes
 */
function draw(about, ledger, derivedBytes) {
  const { settings, disk, problem } = about;
  const storageError =
    problem && notice("error", "Storage unavailable", h("p", {}, untrustedText(problem)));
  return [
    ...(storageError ? [storageError] : []),
    h(
      "div",
      { class: "cards about-cards" },
      infoCard("Server", [
        ["Version", about.version],
        [
          "Started",
          `${dateMinute(BigInt(about.startedNs))}, ${ago(BigInt(about.startedNs), Date.now())}`,
        ],
        [
          "OTLP/HTTP endpoint",
          about.otlpHttp ? copyable(externalUrl(about.otlpHttp, location.hostname)) : "disabled",
        ],
        [
          "OTLP/gRPC endpoint",
          about.otlpGrpc
            ? copyable(externalGrpcEndpoint(about.otlpGrpc, location.hostname))
            : "disabled",
        ],
      ]),
      storageCard(about, ledger, derivedBytes),
      ingestionCard(ledger),
      infoCard(
        "Network access",
        about.ports.map((port) => [port.purpose, describeAccess(port)]),
      ),
      infoCard("Configuration", [
        ["Data directory", setting("--data", settings.dataDirectory)],
        ["Database", setting("ZEROSTATE_STORE", settings.store)],
        ["Retention", setting("--keep", formatRetention(settings.keepSeconds))],
        [
          "Incident retention",
          setting("--keep-incidents", formatRetention(settings.keepIncidentsSeconds)),
        ],
        ["Disk limit", setting("--max-disk", settings.maxBytes && diskSize(settings.maxBytes))],
        [
          "Log disk limit",
          setting("--max-log-disk", settings.maxLogBytes && diskSize(settings.maxLogBytes)),
        ],
        [
          "Metric disk limit",
          setting(
            "--max-metric-disk",
            settings.maxMetricBytes && diskSize(settings.maxMetricBytes),
          ),
        ],
        ["Span limit", setting("--max-spans", settings.maxSpans && number(settings.maxSpans))],
        ["Listen address", setting("--host", settings.host)],
        ["CORS origins", setting("--cors-origin", settings.corsOrigins.join(", "))],
        ["Alert rules", setting("--alerts", settings.alerts)],
        ["Pipelines", setting("--config", settings.pipelines)],
      ]),
    ),
    ...(disk && disk.freeBytes < LOW_DISK_BYTES
      ? [
          h(
            "p",
            { class: "alert-warning", role: "alert" },
            `Low disk space: ${diskSize(disk.freeBytes)} free. Ingestion stops when the disk is full.`,
          ),
        ]
      : []),
  ];
}

/**
 * @param {About} about
 * @param {LedgerCounts} ledger
 * @param {number} derivedBytes
 */
function storageCard({ settings, disk }, { store }, derivedBytes) {
  /** @type {[string, string]} */
  const derived = ["Summaries and incidents", diskSize(derivedBytes)];
  if (settings.store) {
    return infoCard("Storage", [
      ["Backend", h("span", {}, "ClickHouse at ", untrustedText(settings.store))],
      derived,
    ]);
  }
  const used = disk && settings.maxBytes ? disk.usedBytes / settings.maxBytes : 0;
  return infoCard(
    "Storage",
    [
      ["Spans stored", number(store.spans)],
      [
        "Oldest span",
        store.oldestNs
          ? `${dateMinute(BigInt(store.oldestNs))}, ${ago(BigInt(store.oldestNs), Date.now())}`
          : "none",
      ],
      ["Disk usage", disk && `${diskSize(disk.usedBytes)} (${percent(used)} of limit)`],
      derived,
      ["Free disk space", disk && `${diskSize(disk.freeBytes)} of ${diskSize(disk.totalBytes)}`],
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

/** @param {LedgerCounts} ledger */
function ingestionCard(ledger) {
  const lost = losses(ledger);
  const sent = exporterSummaries(ledger);
  const rows = lost.map(({ count, what, why, advice }) =>
    h("li", {}, h("p", { class: "main" }, `${plural(count, what)}: ${why}`), h("p", {}, advice)),
  );
  return infoCard(
    "Ingestion since startup",
    [
      ["Spans received", number(ledger.receivedSpans)],
      ["Spans stored", number(ledger.storedSpans)],
      ["Log records stored", number(ledger.storedLogs)],
      ["Data points stored", number(ledger.metrics?.storedPoints ?? 0)],
      ["Spans queued", number(ledger.queuedSpans)],
    ],
    sent.length > 0 && h("h3", {}, "Exporters"),
    sent.length > 0 &&
      h(
        "dl",
        {},
        ...sent.map(([name, counts]) =>
          h("div", {}, h("dt", {}, untrustedText(name)), h("dd", {}, counts)),
        ),
      ),
    lost.length
      ? h("h3", {}, "Dropped or rejected")
      : h(
          "p",
          { class: "hint" },
          "No data dropped or rejected. To check client-side sampling and drops, run ",
          h("code", {}, doctorCommand(location.origin)),
          " in the service's environment.",
        ),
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
function infoCard(title, rows, ...rest) {
  const known = rows.filter(([, value]) => value !== null);
  return h(
    "section",
    { class: "card about-card" },
    h("h2", {}, title),
    h(
      "dl",
      {},
      ...known.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))),
    ),
    ...rest,
  );
}

/**
 * @param {string} option The flag or environment variable that sets it.
 * @param {string | number | null} value
 */
function setting(option, value) {
  return h(
    "span",
    {},
    value ? untrustedText(String(value)) : h("span", { class: "nothing" }, "not set"),
    " ",
    h("code", { class: "option" }, option),
  );
}

/** @param {string} address */
function copyable(address) {
  return h("span", {}, h("code", {}, address), " ", copyButton(address, "endpoint"));
}
