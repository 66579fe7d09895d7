// @ts-check
// Findings, as the Overview, a service and a trace list them.

/** @import { Finding, RankedFinding, RankedFindings } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { afterPaint, h, untrustedName, untrustedText } from "../base/dom.js";
import { dateMinute, duration, escapeName, number, plural } from "../base/format.js";
import { OUTSIDE_REQUESTS } from "../base/server_constants.js";
import { buildUrl } from "../base/timerange.js";
import { PREFIXES } from "../errors/groups.js";
import { getAnalysis, refinedSection } from "./refine.js";

const MAX_RANKED = 6;

/** The rest are collapsed, so that the timeline stays in view. */
const MAX_IN_TRACE = 2;

/**
 * Render the ranked findings of a service, or of all services, that no incident explains.
 *
 * @param {Page} page
 * @param {TimeRange} range
 * @param {string} [service]
 * @returns {{element: HTMLElement, all: Promise<RankedFinding[]>}} `all` never rejects.
 */
export function rankedFindings(page, range, service) {
  /** @param {RankedFindings} ranking */
  const draw = (ranking) => {
    const { findings } = ranking;
    const sample = describeSample(ranking);
    const own = findings.filter(({ incidentId }) => !incidentId);
    if (!own.length)
      return [
        h(
          "p",
          { class: "nothing" },
          `No findings${findings.length ? " besides those of the incidents," : ""} in ${sample}.`,
        ),
      ];
    return [
      ...findingList(own, MAX_RANKED),
      h("p", { class: "hint" }, `Ranked by estimated total time, from ${sample}.`),
    ];
  };
  const load = (/** @type {boolean} */ allowsPreview) =>
    getAnalysis("findings", range, page.signal, { service, preview: allowsPreview ? "true" : "" });
  const first = load(!page.pending);
  const result = first.then((body) => (body.preview ? load(false) : body));
  return {
    element: refinedSection(page, (isPreview) => (isPreview ? first : result), draw),
    all: result.then(
      ({ findings }) => findings,
      () => [],
    ),
  };
}

/** @param {RankedFindings} ranking */
function describeSample({ analysedTraces, sampleEndUnixNano, undersampledOperations }) {
  const limits = [
    sampleEndUnixNano && `ends at ${dateMinute(BigInt(sampleEndUnixNano))}`,
    undersampledOperations && `may miss problems of ${plural(undersampledOperations, "operation")}`,
  ].filter(Boolean);
  const sample = `a sample of ${plural(analysedTraces, "trace")}`;
  return limits.length ? `${sample}, which ${limits.join(" and ")}` : sample;
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 */
export function traceFindings(traceId, signal) {
  const section = h("section", { class: "trace-findings", "aria-label": "Findings" });
  // Fetch after the first paint, so that a large trace is not delayed.
  afterPaint()
    .then(() => getJson(`/api/zs/traces/${traceId}/findings`, signal))
    .then(({ findings, analysed, jobSummary }) => {
      if (jobSummary)
        section.append(
          h(
            "p",
            {},
            jobSummary,
            " ",
            h("a", { href: `/job/${traceId}`, "data-nav": true }, "View job"),
          ),
        );
      if (!analysed)
        section.append(
          h("p", { class: "hint" }, "This trace is too large to analyse for findings."),
        );
      if (findings.length) section.append(...findingList(findings, MAX_IN_TRACE));
    })
    .catch((error) => {
      if (!signal.aborted)
        section.append(h("p", { class: "hint" }, `Failed to load findings: ${error.message}`));
    });
  return section;
}

/**
 * @param {Finding[]} findings
 * @param {number} maxShown
 */
export function findingList(findings, maxShown) {
  const entries = (/** @type {Finding[]} */ part) =>
    h("ul", { class: "entries findings" }, ...part.map(entry));
  const rest = findings.slice(maxShown);
  return [
    entries(findings.slice(0, maxShown)),
    ...(rest.length
      ? [h("details", {}, h("summary", {}, plural(rest.length, "more finding")), entries(rest))]
      : []),
  ];
}

/** @param {Finding & Partial<RankedFinding>} finding */
function entry({
  kind,
  title,
  service,
  operation,
  subject,
  evidence,
  criticalPathNano,
  traceId,
  spanIds,
  affected,
  analysed = 0,
  count,
  precision = "exact",
}) {
  const noun = operation === OUTSIDE_REQUESTS ? "occurrence" : "request";
  const share = `${number(affected ?? 0)} of ${number(analysed)} in the sample`;
  const addedNs = Number(criticalPathNano);
  const href = buildUrl(`/trace/${traceId}`, { span: spanIds[0] });
  return h(
    "li",
    { "data-testid": "finding", "data-kind": kind },
    h(
      "div",
      { class: "finding-head" },
      h("span", { class: "mark warn" }, title),
      h("a", { href, "data-nav": true }, untrustedName(subject, "main mono")),
    ),
    h("div", { class: "evidence" }, h("bdi", {}, escapeName(evidence))),
    h(
      "p",
      {},
      untrustedText(service),
      untrustedName(operation),
      addedNs > 0 && h("span", {}, `+${duration(addedNs)} on the critical path`),
      affected !== undefined &&
        h(
          "span",
          {},
          count === undefined ? share : `${PREFIXES[precision]}${plural(count, noun)} (${share})`,
        ),
    ),
  );
}
