// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { shortPeer } from "./static/base/peers.js";
import { figureLabel, figureValue, messageNamesType, splitFigures } from "./static/tasks/labels.js";

test("figureValue adds units and leaves non-numeric values unchanged", () => {
  assert.equal(figureValue("wall_time_ns", "465000000"), "465 ms");
  assert.equal(figureValue("memory_peak_bytes", "131072"), "128 KiB");
  assert.equal(figureValue("fuel_used", "25726"), "25,726 units");
  assert.equal(figureValue("price", "9223372036854775807"), "9,223,372,036,854,775,807");
  assert.equal(figureValue("price", "<b>12</b>"), "<b>12</b>");
  assert.equal(figureLabel("module_sha256"), "Module SHA-256");
});

test("splitFigures orders main fields and never collapses contradicted ones", () => {
  const figure = (name, judgement = "confirmed") => ({ name, judgement, claimed: [] });
  const { main, others } = splitFigures([
    figure("task_id"),
    figure("outcome", "contradicts"),
    figure("price"),
    figure("wall_time_ns"),
  ]);
  assert.deepEqual(
    main.map(({ name }) => name),
    ["wall_time_ns", "price", "outcome"],
  );
  assert.deepEqual(
    others.map(({ name }) => name),
    ["task_id"],
  );
});

test("shortPeer keeps the end of an ID", () => {
  assert.equal(shortPeer("12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"), "…MtimQ5");
});

test("messageNamesType matches complete words", () => {
  assert.ok(messageNamesType({ type: "exit_code", message: "exited with exit code 1" }));
  assert.ok(!messageNamesType({ type: "trap", message: "bootstrap failed" }));
});
