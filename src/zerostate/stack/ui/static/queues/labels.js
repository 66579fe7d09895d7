// @ts-check
// The names of consumers, partitions and gaps, and the notes of the Queues view.

/** @import { QueueGap, QueueRow } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { NO_PARTITION } from "./urls.js";

export const ESTIMATE_HINT = "Figures marked ≈ are estimated from sampled spans.";
export const INCOMPLETE_HINT = "Part of the time range has not been counted yet.";

/** @type {Record<QueueGap["kind"], string>} */
export const GAP_LABELS = {
  consumer: "No traced consumer",
  deliveries: "Missing deliveries",
  sends: "Missing sends",
  failures: "Unrecorded errors",
  overflow: "Backlog too large",
  retired: "Consumer retired",
};

/** @param {QueueRow} row */
export function consumerLine({ consumer, group, cluster, environment }) {
  const parts = [
    consumer,
    group && `group ${group}`,
    cluster && `cluster ${cluster}`,
    environment && `in ${environment}`,
  ].filter(Boolean);
  const separated = parts.flatMap((part) => [" · ", untrustedText(part)]).slice(1);
  return h("p", { class: "service-hint queue-consumer" }, ...separated);
}

/** @param {number} partition */
export function partitionName(partition) {
  return partition === NO_PARTITION ? "Unknown partition" : `Partition ${partition}`;
}

/** @param {...(string | false)} sentences */
export function hint(...sentences) {
  return h("p", { class: "service-hint" }, sentences.filter(Boolean).join(" "));
}
