// @ts-check
// Incidents as the API returns them, and their presentation as text. Pure.

/** @import { AffectedOperation, ConcurrentChanges, Deployment, ErrorGroup, ExampleSpan, Hold, Incident, LogChange, MetricChange, ReasonQuery } from "../../responses.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { dateMinute, duration, number, rate } from "../base/format.js";
import { readableName } from "../base/readable_names.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { formatter } from "../metrics/units.js";
import { formatRatio } from "../services/format.js";

/** @typedef {Pick<Incident, "startTimeUnixNano" | "endTimeUnixNano">} Period An incident, an episode or a hold. */

/** @type {Record<string, [string, string]>} The label and explanation of each status. */
export const STATUSES = {
  ongoing: ["Ongoing", ""],
  recovered: ["Recovered", ""],
  became_baseline: [
    "Not recovered",
    "The change now counts as normal, because it was accepted or has lasted so long.",
  ],
  no_data: ["Outcome unknown", "The data ends before any recovery."],
  withdrawn: ["Withdrawn", "It was reported, but later telemetry no longer shows it."],
};

/** @type {Record<string, string>} */
const SIGNALS = {
  own_work: "Time in its own code",
  transit: "Time in transit",
  call: "Time in calls",
  connection: "Wait for a connection",
  queue_wait: "Wait so far, by time of sending",
  request: "Request duration",
};

/** @type {Record<string, string>} The signals that are counted per second, other than requests. */
const RATES = { unfinished: "Unfinished requests", log: "Error log records" };

/** Links from an incident include this much time on either side. */
const MARGIN_MS = 300_000;

/** Requests that are in flight at either end of an incident suffer from it, too. */
const SLACK_MS = 5000;

/** @param {Period} period */
export function periodOf({ startTimeUnixNano, endTimeUnixNano }) {
  return {
    startMs: Number(startTimeUnixNano) / 1e6,
    endMs: endTimeUnixNano ? Number(endTimeUnixNano) / 1e6 : Date.now(),
  };
}

/**
 * Return the episodes of an incident. The last one ends with it, so it may be ongoing.
 *
 * @param {Incident} incident
 * @returns {Period[]}
 */
export function episodesOf({ episodes = [], startTimeUnixNano, endTimeUnixNano }) {
  return [
    ...episodes.slice(0, -1),
    { startTimeUnixNano: episodes.at(-1)?.startTimeUnixNano ?? startTimeUnixNano, endTimeUnixNano },
  ];
}

/**
 * Return the periods that a chart shades for an incident.
 *
 * @param {Incident} incident
 */
export const bandsOf = (incident) =>
  episodesOf(incident).map((each) => ({ ...periodOf(each), className: severityOf(incident) }));

/**
 * @param {Incident} incident
 * @returns {TimeRange}
 */
export function rangeAround(incident, marginMs = MARGIN_MS) {
  const { startMs, endMs } = periodOf(incident);
  return {
    startMs: startMs - marginMs,
    endMs: Math.min(endMs + marginMs, Math.max(endMs, Date.now())),
    lookback: "",
    environment: incident.environment,
  };
}

/**
 * Format a local time to the minute, with the date unless it is today.
 *
 * @param {number} atMs
 */
export function clockTime(atMs, todayMs = Date.now()) {
  const [[day, time], [today]] = [atMs, todayMs].map((ms) =>
    dateMinute(BigInt(Math.round(ms)) * 1_000_000n).split(" "),
  );
  const date = new Date(atMs).toLocaleDateString("en-US", { month: "short", day: "numeric" });
  return day === today ? time : `${date} ${time}`;
}

/** @param {string} unixNano */
export const timeOf = (unixNano) => clockTime(Number(unixNano) / 1e6);

/** @param {Incident} incident Missing requests leave no trace, so the example is the last one before them. */
export const exampleTitle = ({ effect }, noun = "trace") =>
  `${effect === "silent" ? "Last" : "Affected"} ${noun}`;

/**
 * Format a period for a row of a list.
 *
 * @param {Period} period
 */
export function clockPeriod(period) {
  const { startMs, endMs } = periodOf(period);
  const start = clockTime(startMs);
  if (!period.endTimeUnixNano) return `since ${start}`;
  return start === clockTime(endMs) ? start : `${start}–${clockTime(endMs, startMs)}`;
}

/** @param {Hold} hold That of an incident. */
export const withheldText = ({ active, untilUnixNano }) =>
  active
    ? `The notification is withheld until ${timeOf(untilUnixNano)}.`
    : "The notification was withheld.";

/**
 * An ongoing incident has no duration here. The time since its start need not have been observed.
 *
 * @param {Period} incident
 */
export function periodText(incident) {
  const { startMs, endMs } = periodOf(incident);
  const start = dateMinute(BigInt(incident.startTimeUnixNano));
  return incident.endTimeUnixNano
    ? `From ${start}, for ${duration(Math.max(1, Math.round((endMs - startMs) / 1000)) * 1e9)}`
    : `Since ${start}`;
}

/**
 * Return whether an error group occurred only during one incident, at an endpoint where that failed requests.
 *
 * @param {ErrorGroup} group
 * @param {Incident[]} incidents
 */
export function isSymptom(
  {
    firstSeenUnixNano,
    lastSeenUnixNano,
    firstInRangeUnixNano = firstSeenUnixNano,
    lastInRangeUnixNano = lastSeenUnixNano,
    endpoints = [],
    status,
  },
  incidents,
) {
  return (
    status === "open" &&
    incidents.some((incident) => {
      const { startMs, endMs } = periodOf(incident);
      const isDuring =
        Number(firstInRangeUnixNano) / 1e6 >= startMs - SLACK_MS &&
        Number(lastInRangeUnixNano) / 1e6 <= endMs + SLACK_MS;
      return (
        isDuring &&
        incident.operations.some(
          ({ service, operation, failed }) =>
            failed && endpoints.some((each) => each.service === service && each.name === operation),
        )
      );
    })
  );
}

/**
 * Return the class of an incident's colour. It is red if requests failed, or work stopped, whatever the cause.
 *
 * @param {Incident} incident
 */
export const severityOf = ({ failedRequests, effect, symptom, mechanism }) =>
  failedRequests > 0 ||
  mechanism?.kind === "stopped" ||
  (["failing", "silent"].includes(effect) && symptom !== "logging_errors")
    ? "error"
    : "warn";

/**
 * Group the incidents that are known to be occurrences of one fault: those with the same cause,
 * symptom and reasons. An incident without a reason may be any fault, so it stays alone.
 *
 * @param {Incident[]} incidents
 */
export function byFault(incidents) {
  const groups = Map.groupBy(incidents, (incident) => {
    const { environment, causes, symptom, mechanism, minor, reasons = [], brief } = incident;
    // A version or an instance only says where a fault is.
    const places = (brief?.where ?? []).filter(({ reason }) => reason !== undefined);
    if (reasons.length <= places.length) return incident;
    const texts = reasons.map(({ text }) => text).sort();
    return JSON.stringify([environment, causes[0].name, symptom, mechanism?.kind, minor, texts]);
  });
  return [...groups.values()];
}

/**
 * @param {Incident["series"]} series
 * @param {string} [symptom]
 * @returns {[string, (value: number) => string]} The name and format of the signal.
 */
export function signalOf({ signal, unit }, symptom) {
  if (unit === "seconds") return [SIGNALS[signal] ?? "Duration", (value) => duration(value * 1e9)];
  if (unit === "failure_ratio")
    return [symptom === "rejecting" ? "Rejections" : "Failures", formatRatio];
  return unit === "requests_per_second"
    ? [RATES[signal] ?? "Request rate", rate]
    : ["Calls per request", (value) => String(Number(value.toPrecision(3)))];
}

/**
 * Return the steps of an incident's series, without the `skipped` empty ones at its start.
 *
 * @param {Incident} incident
 */
export function axisOf({ series }) {
  const [startS, stepS] = [Number(series.startTimeUnixNano) / 1e9, Number(series.stepNano) / 1e9];
  const skipped = Math.max(
    0,
    series.values.findIndex((value) => value !== null),
  );
  return {
    timesS: series.values.map((_, at) => startS + at * stepS).slice(skipped),
    endS: startS + series.values.length * stepS,
    skipped,
  };
}

/** @param {AffectedOperation} operation */
export function countedAs({ entry, healthCheck }) {
  if (healthCheck) return "Health checks";
  return entry ? "User requests" : "Internal attempts";
}

/** @param {Deployment[]} deployments */
export function deploymentMarks(deployments, hasService = true) {
  return deployments.map(({ service, version, timeUnixNano, rollback }) => ({
    timeS: Number(timeUnixNano) / 1e9,
    // The version comes first, because a narrow chart cuts off the rest.
    label: [version, rollback && "rollback", hasService && `(${service})`]
      .filter(Boolean)
      .join(" "),
  }));
}

/** @param {LogChange | MetricChange} change */
export function changeText(change) {
  const format = "name" in change ? formatter(change, change.statistic) : rate;
  return [change.before, change.during].map((value) => (value ? format(value) : "0")).join(" → ");
}

/** @param {MetricChange} change */
export const attributesText = ({ attributes }) =>
  Object.entries(attributes)
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");

/**
 * Return the link to the view that runs the query of a reason over its period.
 *
 * @param {ReasonQuery} query
 */
export function queryLink(query) {
  const { signal, text, service, statistic } = query;
  const { environment, severity, attributes, groupBy } = query.parameters;
  const range = rangeParams({ ...periodOf(query), lookback: "" });
  if (signal === "logs") {
    // The view takes pairs, whose values cannot contain quotes.
    const pairs = Object.entries(JSON.parse(attributes ?? "{}")).flatMap(([key, value]) =>
      value.includes('"') ? [] : `${key}="${value}"`,
    );
    return {
      label: "View logs",
      url: buildUrl("/logs", {
        service,
        words: text,
        environment,
        severity,
        attributes: pairs.join(" "),
        ...range,
      }),
    };
  }
  if (signal === "metrics")
    return {
      label: "View metric",
      url: buildUrl("/service-metrics", {
        service,
        name: text,
        attributes,
        groupBy,
        statistic,
        ...range,
      }),
    };
  return { label: "View traces", url: buildUrl("/search", { traceql: text, ...range }) };
}

/**
 * Write an incident as Markdown. Text from telemetry is escaped, so that it cannot become markup.
 *
 * @param {Incident} incident
 * @param {ConcurrentChanges | null} changes
 * @param {string} base The absolute URL of the UI, without a final slash.
 */
export function markdownOf(incident, changes, base) {
  const text = (/** @type {string} */ raw) =>
    raw.replace(/\s+/g, " ").replace(/[\\`*_[\]<>|~&#@$]/g, "\\$&");
  /** @type {(title: string, items: string[]) => string[]} */
  const list = (title, items) =>
    items.length ? [`**${title}**`, items.map((item) => `- ${item}`).join("\n")] : [];
  /** @type {(name: string, example: ExampleSpan | null) => string[]} */
  const trace = (name, example) =>
    example?.traceId ? [`[${name}](${base}/trace/${example.traceId}?span=${example.spanId})`] : [];
  const { causes, mechanism, path, operations, environment, estimated, hold } = incident;
  const count = (/** @type {number} */ value) => `${estimated ? "about " : ""}${number(value)}`;
  const episodes = episodesOf(incident);
  const reasons = (incident.reasons ?? []).map((reason) => {
    const { label, url } = queryLink(reason.query);
    return `${text(reason.text)} (${text(reason.evidence)}). [${label}](${base}${url})`;
  });
  return `${[
    `### ${text(incident.title ?? "Incident")}`,
    text(incident.summary),
    `${STATUSES[incident.status][0]}. ${periodText(incident)}${environment ? `, in ${text(environment)}` : ""}. [Incident page](${base}/incidents/${incident.id})`,
    ...(hold ? [`${withheldText(hold)} ${text(hold.reason)}`] : []),
    ...list("Reasons", reasons),
    ...list(
      "Cause",
      [
        `${causes[0].name}: ${causes[0].evidence}`,
        ...(mechanism ? [mechanism.evidence] : []),
        ...(path.length
          ? [
              `Path: ${path.map((node) => `${node.name} ${readableName(node.operation)}`.trim()).join(" → ")}`,
            ]
          : []),
      ].map(text),
    ),
    ...list("Episodes", episodes.length > 1 ? episodes.map(periodText) : []),
    ...list(
      "Affected operations",
      operations.map((each) =>
        text(
          `${each.service} ${readableName(each.operation)}: ${count(each.affected)} of ${count(each.requests)} ${countedAs(each).toLowerCase()} affected, ${count(each.failed)} ${incident.outcome ?? "failed"}`,
        ),
      ),
    ),
    ...list("Traces", [
      ...trace(exampleTitle(incident), incident.example),
      ...trace("Healthy trace", incident.healthyExample),
    ]),
    ...list(
      "Logs that changed",
      (changes?.logs ?? []).map((each) =>
        text(`${each.service}: ${each.example} (${changeText(each)})`),
      ),
    ),
    ...list(
      "Metrics that changed",
      (changes?.metrics ?? []).map((each) =>
        text(`${each.service}: ${each.name} ${attributesText(each)} (${changeText(each)})`),
      ),
    ),
  ].join("\n\n")}\n`;
}
