// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { concurrentClues, explainedOverlaps, gapClues } from "./static/incidents/clues.js";

const SLOW = { causes: [{ name: "api" }], effect: "slow", series: { signal: "own_work" } };
const RISE = { service: "api", before: 0.1, during: 0.5 };

const span = (name, startMs, lengthMs, ...children) => ({
  name,
  offsetNs: startMs * 1e6,
  durationNs: lengthMs * 1e6,
  children,
});

test("gapClues locates a gap that takes most of the span", () => {
  const clues = (...children) => gapClues(SLOW, span("GET", 0, 100, ...children)).join();
  assert.match(clues(span("save", 80, 10), span("load", 0, 10)), /70 ms of 100 ms, before save/);
  assert.match(clues(span("load", 0, 10)), /90 ms of 100 ms, at the end/);
  assert.equal(clues(span("load", 0, 90), span("save", 5, 5)), "");
  assert.equal(clues(), "");
});

test("concurrentClues reports the CPU usage of a slow service without a reason", () => {
  const cpu = { ...RISE, name: "process.cpu.utilization", unit: "1", attributes: {} };
  const others = [
    { service: "web" },
    { during: 0.15 },
    { name: "queue.size" },
    { attributes: { state: "idle" } },
  ];
  const changes = { logs: [], metrics: [cpu, ...others.map((each) => ({ ...cpu, ...each }))] };
  assert.equal(concurrentClues(SLOW, changes).length, 1);
  assert.deepEqual(concurrentClues({ ...SLOW, reasons: [{}] }, changes), []);
});

test("concurrentClues reports the warnings that the incident does not quote", () => {
  const incident = { ...SLOW, effect: "failing", series: { signal: "log", operation: "denied *" } };
  const log = (example, warning) => ({ ...RISE, example, words: [example], warning });
  const logs = [log("denied", true), log("started", false), log("undelivered", true)];
  const clues = concurrentClues(incident, { logs, metrics: [] });
  assert.equal(clues.length, 1);
  assert.match(clues[0], /undelivered/);
  const stopped = { ...incident, mechanism: { kind: "stopped" } };
  assert.deepEqual(concurrentClues(stopped, { logs, metrics: [] }), []);
});

test("explainedOverlaps requires the same cause and effect, a common time and a reason", () => {
  const incident = { ...SLOW, id: "a", startTimeUnixNano: "10", endTimeUnixNano: "20" };
  const match = { ...incident, id: "b", reasons: [{}] };
  const others = [
    { reasons: [] },
    { effect: "failing" },
    { causes: [{ name: "web" }] },
    { startTimeUnixNano: "20" },
  ].map((each) => ({ ...match, ...each }));
  assert.deepEqual(explainedOverlaps(incident, [match, ...others]), [match]);
});
