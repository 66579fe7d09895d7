// Unit tests of the lists of incidents and holds, and of the labels of deployments.

import assert from "node:assert/strict";
import test from "node:test";

import { placeLabels } from "./static/base/line_labels.js";
import { holdsText } from "./static/incidents/holds.js";
import { byFault, clockTime, signalOf } from "./static/incidents/model.js";
import { waterfallRows } from "./static/incidents/waterfall.js";

const incident = (id, texts, more = {}) => ({
  id,
  environment: "",
  causes: [{ name: "api" }],
  symptom: "slow",
  reasons: texts.map((text) => ({ text })),
  ...more,
});

test("byFault groups only incidents with the same known reason", () => {
  const onlyPlace = { brief: { where: [{ reason: 0 }] } };
  const groups = byFault([
    incident("gc", ["Garbage collection stalled api"]),
    incident("threads", ["Threads piled up in api"]),
    incident("gc again", ["Garbage collection stalled api"]),
    incident("release", ["Garbage collection stalled api"], { mechanism: { kind: "deployment" } }),
    incident("unknown", []),
    incident("also unknown", []),
    incident("place", ["Served by instance a"], onlyPlace),
    incident("same place", ["Served by instance a"], onlyPlace),
  ]);
  assert.deepEqual(
    groups.filter((group) => group.length > 1).map((group) => group.map(({ id }) => id)),
    [["gc", "gc again"]],
  );
});

test("the chart of rejections is not titled as failures", () => {
  assert.equal(signalOf({ unit: "failure_ratio" }, "rejecting")[0], "Rejections");
});

test("holdsText says that services have stopped", () => {
  const stop = (service) => ({ service, symptom: "silent", operation: "", environment: "" });
  assert.match(holdsText([stop("a"), stop("b")]), /: 2 services without recorded requests$/);
  assert.match(holdsText([stop("a"), { symptom: "slow" }]), / and 1 other change$/);
});

test("clockTime names the month of another day", () => {
  const atMs = new Date(2027, 0, 4, 9, 5).getTime();
  assert.equal(clockTime(atMs, atMs + 86_400_000), "Jan 4 09:05");
});

test("a label moves to the left of its line if the next line is too near", () => {
  const placed = (...lefts) => placeLabels(lefts, [80, 80], 600);
  for (const lefts of [
    [300, 320],
    [10, 300],
    [400, 595],
    [500, 595],
  ])
    assert.ok(
      placed(...lefts).every(({ maxWidthPx }) => maxWidthPx >= 80),
      String(lefts),
    );
  assert.deepEqual(
    placed(300, 320).map(({ isFlipped }) => isFlipped),
    [true, false],
  );
});

test("a row of an example trace omits the gap between its calls", () => {
  const call = { type: "span", name: "SELECT", durationNs: 1, children: [] };
  const roots = [0, 400].map((offsetNs) => ({ ...call, offsetNs }));
  const [row] = waterfallRows({ roots, bySpanId: new Map(), durationNs: 401 }, "a");
  assert.equal(row.timeNs, 2);
});
