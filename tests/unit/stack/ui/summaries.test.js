import assert from "node:assert/strict";
import { test } from "node:test";

import { labelCentre, rateUnit, valueAxis } from "./static/base/axis.js";
import { duration, rate } from "./static/base/format.js";
import { formatJson } from "./static/base/values.js";
import { buildTrace, rowsOf } from "./static/trace/model.js";
import { rulerTicks } from "./static/trace/zoom.js";

test("folds exclude failed spans, other statements and short runs", () => {
  const ids = Array.from({ length: 14 }, (_, at) => String(at + 1).padStart(16, "0"));
  const column = (value) => ids.map((_, at) => value(at));
  const trace = buildTrace({
    startTimeUnixNano: "1",
    services: ["a"],
    names: ["SELECT"],
    spanIds: ids.join(""),
    storedIds: {},
    clockOffset: {},
    clocks: [],
    selfNs: {},
    parent: column((at) => (at ? 0 : -1)),
    service: column(() => 0),
    name: column(() => 0),
    kind: column(() => 3),
    status: column((at) => (at === 8 ? 2 : 0)),
    start: column((at) => at * 10),
    duration: column(() => 5),
    templates: Object.fromEntries(ids.map((id, at) => [id, at === 1 || at === 13 ? 0 : 1])),
  });
  assert.deepEqual(
    trace.folds.map(({ children, offsetNs, durationNs }) => [
      children.length,
      offsetNs,
      durationNs,
    ]),
    [[6, 20, 55]],
  );
  assert.equal(rowsOf(trace.roots, new Set([trace.folds[0].key]), null, true).length, 9);
  assert.equal(rowsOf(trace.roots, new Set(), null, true).length, 15);
});

/** Return the sizes of the folds of a root's children. Each is `[status, template, status of its child]`. */
function foldSizes(children) {
  const spans = [{ parent: -1, status: 0 }];
  for (const [status, template, inner] of children) {
    spans.push({ parent: 0, status, template });
    spans.push({ parent: spans.length - 1, status: inner, template: 0 });
  }
  const ids = spans.map((_, at) => String(at + 1).padStart(16, "0"));
  const zeros = spans.map(() => 0);
  const { folds } = buildTrace({
    startTimeUnixNano: "1",
    services: ["a"],
    names: ["process"],
    spanIds: ids.join(""),
    storedIds: {},
    clockOffset: {},
    clocks: [],
    selfNs: {},
    parent: spans.map(({ parent }) => parent),
    service: zeros,
    name: zeros,
    kind: zeros,
    status: spans.map(({ status }) => status),
    start: spans.map((_, at) => at),
    duration: zeros,
    templates: Object.fromEntries(ids.map((id, at) => [id, spans[at].template])),
  });
  return folds.map((fold) => fold.children.length);
}

const repeated = (count, ...children) => Array(count).fill(children).flat();

test("failures fold by their error, whatever lies between them", () => {
  assert.deepEqual(foldSizes([...repeated(6, [2, 1, 2], [2, 2, 0]), [2, 1, 2]]), [7, 6]);
});

test("folds hide no failure below a successful row, and none whose error is unknown", () => {
  assert.deepEqual(foldSizes(repeated(6, [0, 1, 2])), []);
  assert.deepEqual(foldSizes(repeated(6, [2, undefined, 0])), []);
});

test("formatJson keeps large integers and strings intact", () => {
  assert.equal(
    formatJson('{"a":[9007199254740993, {}],"b,":"\\" {"}'),
    '{\n  "a": [\n    9007199254740993,\n    {}\n  ],\n  "b,": "\\" {"\n}',
  );
  assert.equal(formatJson('{"a": tru'), null);
});

test("axes have round ticks in one unit", () => {
  assert.deepEqual(valueAxis([1.37e9], duration).labels, ["0", "0.5 s", "1 s", "1.5 s"]);
  assert.deepEqual(valueAxis([0.9], rate, rateUnit).labels, ["0", "20/min", "40/min", "60/min"]);
  assert.deepEqual(valueAxis([-3, 1], String).labels, ["-3", "-2", "-1", "0", "1"]);
  assert.deepEqual(
    rulerTicks({ from: 0, to: 1 }, 1.93e9).ticks.map(({ label }) => label),
    ["0 s", "0.5 s", "1 s", "1.5 s"],
  );
});

test("labelCentre moves only a label that would be clipped", () => {
  assert.equal(labelCentre(100, 60, 500), 100);
  assert.equal(labelCentre(479, 60, 500), 470);
});
