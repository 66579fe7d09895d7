// Run by test_page_modules.py under Node. test_shared_rules.py checks Python against the same file.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";

import { duration, parseTraceId } from "./static/base/format.js";
import { readableName } from "./static/base/readable_names.js";
import {
  ENUM_VALUES,
  INTRINSICS,
  fieldOf,
  isDuration,
  literalOf,
  readConditions,
  wordsToTraceql,
} from "./static/search/conditions.js";
import { contextAt, suggestions } from "./static/search/suggest.js";
import { isMetrics, significantTokens } from "./static/search/tokens.js";

const read = (path) => readFileSync(new URL(path, import.meta.url), "utf8");
const RULES = JSON.parse(read("./shared_rules.json"));
const constantsOf = (type) => RULES.constants.find((row) => row.type === type)?.names;
const functionOf = (text) => text.split("(")[0];

test("every intrinsic that a filter may use is suggested", () => {
  const usable = RULES.intrinsics
    .filter(({ selectOnly }) => !selectOnly)
    .map(({ names }) => names[0]);
  assert.deepEqual(INTRINSICS.map(([name]) => name).sort(), usable.sort());
});

test("the query builder writes values with the type of the intrinsic", () => {
  for (const { names, type, selectOnly } of RULES.intrinsics) {
    for (const name of selectOnly ? [] : names) {
      const typed = constantsOf(type)?.[0] ?? "12";
      assert.equal(fieldOf(name, []), name);
      assert.equal(literalOf(name, "=", typed), type === "a string" ? '"12"' : typed, name);
    }
  }
});

test("TraceQL constants are values, not fields", () => {
  assert.deepEqual([...ENUM_VALUES.status].sort(), constantsOf("a status"));
  assert.deepEqual([...ENUM_VALUES.kind].sort(), constantsOf("a kind"));
  for (const value of RULES.constants.flatMap(({ names }) => names)) {
    assert.deepEqual(readConditions(`{ .a = ${value} }`), [{ field: ".a", operator: "=", value }]);
  }
});

test("every pipeline stage is suggested where it is valid", () => {
  const after = (text) =>
    suggestions(contextAt(text, text.length), { fields: [], values: [] })
      .map(({ label }) => functionOf(label))
      .sort();
  const stages = (...kinds) =>
    RULES.stages
      .filter(({ kind }) => kinds.includes(kind))
      .map(({ text }) => functionOf(text))
      .sort();
  assert.deepEqual(after("{ } | "), stages("spans", "metrics"));
  assert.deepEqual(after("({ } | rate()) / ({ } | "), stages("spans", "metrics"));
  assert.deepEqual(after("{ } | rate() by (name) | "), stages("series"));
  assert.deepEqual(after("{ } | rate() | topk("), []);
  for (const { text, kind } of RULES.stages)
    assert.equal(isMetrics(`{ } | ${text}`), kind === "metrics", text);
});

test("TraceQL tokens have the same kinds as on the server", () => {
  for (const { kind, texts } of RULES.tokens) {
    const found = significantTokens(`${texts.join(" /* a */ ")} // b`);
    assert.deepEqual(
      found.map((token) => [token.kind, token.text]),
      texts.map((text) => [kind, text]),
    );
    for (const text of texts) assert.equal(isDuration(text), kind === "duration", text);
  }
});

test("names are shown as on the server", () => {
  for (const { recorded, shown = recorded } of RULES.names)
    assert.equal(readableName(recorded), shown);
});

test("a trace id may start with 0x, as on the server", () => {
  assert.equal(parseTraceId("0xAB12").traceId, "ab12");
});

test("durations have the format of the CLI", () => {
  for (const { ns, text } of RULES.formattedDurations) assert.equal(duration(ns), text);
});

test("plain words become TraceQL", () => {
  for (const { text, query } of RULES.plainWords) assert.equal(wordsToTraceql(text), query);
});
