// @ts-check
// Observations that narrow the search when an incident has no proven reason. Pure.

/** @import { ConcurrentChanges, Incident } from "../../responses.js" */
/** @import { Span } from "../trace/model.js" */
import { duration } from "../base/format.js";
import { changeText, periodOf } from "./model.js";

/** A smaller rise is within the usual variation of a rate. */
const MIN_RISE_RATIO = 2;

/** A gap locates a delay only if it is most of its span. */
const MIN_GAP_RATIO = 0.5;

const CPU_USAGE = /\bcpu\.(recent_)?(utilization|usage|time)$/;

/**
 * Describe what rose in the service at fault: its CPU usage if it was slow, and otherwise its warnings.
 *
 * @param {Incident} incident
 * @param {ConcurrentChanges | null} changes
 */
export function concurrentClues({ causes, effect, mechanism, reasons, series }, changes) {
  if (!changes || reasons?.length) return [];
  /** @param {{ service: string, before: number, during: number }} change */
  const rose = ({ service, before, during }) =>
    service === causes[0].name && during > MIN_RISE_RATIO * before;
  if (effect === "slow")
    return changes.metrics
      .filter(
        (each) =>
          rose(each) &&
          CPU_USAGE.test(each.name) &&
          !Object.values(each.attributes).includes("idle"),
      )
      .map((each) => `Its CPU usage rose: ${changeText(each)} (${each.name}).`);
  // A service that had stopped repeats its usual warnings when it starts again.
  if (mechanism?.kind === "stopped") return [];
  const isQuoted = (/** @type {string[]} */ words) =>
    series.signal === "log" && words.every((word) => series.operation.includes(word));
  return changes.logs
    .filter((each) => rose(each) && each.warning && !isQuoted(each.words))
    .map((each) => `It logged "${each.example}" (${changeText(each)}).`);
}

/**
 * Return the simultaneous incidents with the same cause and effect that have a reason, if this one has none.
 *
 * @param {Incident} incident
 * @param {Incident[]} others
 */
export function explainedOverlaps(incident, others) {
  if (incident.reasons?.length) return [];
  const { startMs, endMs } = periodOf(incident);
  return others.filter(
    (other) =>
      other.id !== incident.id &&
      other.effect === incident.effect &&
      other.reasons?.length &&
      other.environment === incident.environment &&
      other.causes[0].name === incident.causes[0].name &&
      periodOf(other).startMs < endMs &&
      periodOf(other).endMs > startMs,
  );
}

/**
 * Locate the time of a slow operation that none of its child spans covers.
 *
 * @param {Incident} incident
 * @param {Span | undefined} span That of the affected example.
 */
export function gapClues({ effect, series, reasons, mechanism }, span) {
  const isOwnDelay = effect === "slow" && series.signal === "own_work";
  if (!isOwnDelay || reasons?.length || mechanism || !span?.children.length) return [];
  const endNs = span.offsetNs + span.durationNs;
  /** @type {(gapNs: number, place: string) => string[]} */
  const describe = (gapNs, place) =>
    gapNs > MIN_GAP_RATIO * span.durationNs
      ? [
          `In the affected trace, no child span covers ${duration(gapNs)} of ${duration(span.durationNs)}, ${place}.`,
        ]
      : [];
  const clues = [];
  let coveredNs = span.offsetNs;
  for (const child of [...span.children].sort((a, b) => a.offsetNs - b.offsetNs)) {
    clues.push(...describe(Math.min(child.offsetNs, endNs) - coveredNs, `before ${child.name}`));
    coveredNs = Math.max(coveredNs, child.offsetNs + child.durationNs);
  }
  return [...clues, ...describe(endNs - coveredNs, "at the end of the operation")];
}
