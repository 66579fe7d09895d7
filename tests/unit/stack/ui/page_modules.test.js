// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import {
  ago,
  duration,
  escapeName,
  escapeValue,
  number,
  parseTraceId,
  truncate,
} from "./static/base/format.js";
import { serviceColours } from "./static/base/colours.js";
import { attribute, displayValue, kindName, nanos, statusName } from "./static/base/otlp.js";

const START = 1_700_000_000_000_000_000n;

test("nanos preserves precision and returns zero for invalid input", () => {
  assert.equal(nanos("1700000000000000001"), 1_700_000_000_000_000_001n);
  assert.equal(nanos("soon"), 0n);
  assert.equal(nanos(undefined), 0n);
});

test("number inserts thousands separators", () => {
  assert.deepEqual([0, 999, 1000, -123_456, 10_027_008, 1234.5].map(number), [
    "0",
    "999",
    "1,000",
    "-123,456",
    "10,027,008",
    "1,234.5",
  ]);
});

test("kindName and statusName accept numbers and enum names", () => {
  assert.deepEqual(
    [kindName(2), kindName("SPAN_KIND_CLIENT"), kindName(undefined), kindName(99)],
    ["SERVER", "CLIENT", "INTERNAL", "INTERNAL"],
  );
  assert.deepEqual(
    [statusName({ code: 2 }), statusName({ code: "STATUS_CODE_OK" }), statusName(undefined)],
    ["ERROR", "OK", "UNSET"],
  );
});

test("displayValue formats every value type and preserves large integers", () => {
  assert.deepEqual(displayValue({ stringValue: "" }), { type: "string", text: "" });
  assert.deepEqual(displayValue({ intValue: "9007199254740993" }), {
    type: "int",
    text: "9007199254740993",
  });
  assert.deepEqual(displayValue({ bytesValue: "AAH+" }), { type: "bytes", text: "0001fe" });
  assert.deepEqual(displayValue({ boolValue: false }), { type: "bool", text: "false" });
  assert.equal(displayValue(undefined).type, "empty");
  const values = [
    { intValue: "1" },
    { intValue: "9007199254740993" },
    { stringValue: "1" },
    { doubleValue: "NaN" },
  ];
  assert.deepEqual(JSON.parse(displayValue({ arrayValue: { values } }).text), [
    1,
    "9007199254740993",
    "1",
    "NaN",
  ]);
  assert.equal(attribute([{ key: "k", value: { intValue: 7 } }], "k"), "7");
  assert.equal(attribute([], "k"), null);
});

test("duration uses three significant digits and a suitable unit", () => {
  const expected = {
    0: "0 ns",
    999: "999 ns",
    1234: "1.23 µs",
    1_500_000: "1.5 ms",
    2e9: "2 s",
    125e9: "2 min 5 s",
    7200e9: "2 h",
  };
  for (const [ns, text] of Object.entries(expected)) assert.equal(duration(Number(ns)), text);
  assert.equal(ago(START, Number(START / 1_000_000n) + 90_000), "90 s ago");
});

test("parseTraceId accepts hex, a traceparent and a trace URL", () => {
  const id = "0af7651916cd43dd8448eb211c80319c";
  assert.deepEqual(parseTraceId(` ${id.toUpperCase()} `), { traceId: id, spanId: null });
  assert.deepEqual(parseTraceId(`00-${id}-b7ad6b7169203331-01`), {
    traceId: id,
    spanId: "b7ad6b7169203331",
  });
  assert.equal(parseTraceId(`http://127.0.0.1:16686/trace/${id}?span=b7`).traceId, id);
  for (const bad of ["", "0".repeat(32), "xyz", `${id}0`, "javascript:alert(1)"])
    assert.equal(parseTraceId(bad), null);
});

test("parseTraceId accepts a prefix", () => {
  assert.deepEqual(parseTraceId("0AF7"), { traceId: "0af7", spanId: null });
  assert.equal(parseTraceId("http://127.0.0.1:16686/trace/0af7").traceId, "0af7");
});

test("escapeName makes control characters and outer whitespace visible", () => {
  const expected = {
    "GET ": "GET␣",
    "  ": "␣␣",
    "a b": "a b",
    "a\nb\t": "a\\nb\\t",
    "\u001b[2J": "\\x1b[2J",
    "\u202eevil": "\\u202eevil",
    "a\u200bb": "a\\u200bb",
    "\u2028": "\\u2028",
    "<b>": "<b>",
  };
  for (const [name, text] of Object.entries(expected)) assert.equal(escapeName(name), text);
});

test("escapeName preserves joiners and variation selectors", () => {
  for (const name of ["שלום", "می\u200cخواهم", "👩\u200d💻", "❤\ufe0f", "葛\u{e0100}"])
    assert.equal(escapeName(name), name);
});

test("escapeValue preserves whitespace unless the value is blank", () => {
  assert.equal(escapeValue("a\n\tb \n"), "a\n\tb \n");
  assert.equal(escapeValue("a\r\u202e"), "a\\r\\u202e");
  assert.equal(escapeValue(" \n"), "␣\\n");
});

test("truncate does not split surrogate pairs", () => {
  assert.equal(truncate("abc", 3), "abc");
  assert.equal(truncate("abcd", 3), "ab…");
  assert.equal(truncate("a👩bc", 3), "a…");
});

test("serviceColours is independent of input order", () => {
  assert.equal(serviceColours(["b", "a"])("b"), serviceColours(["a", "b", "a"])("b"));
  assert.equal(serviceColours([])("x"), "svc-none");
});
