// Run by test_page_modules.py with Node, beside a copy of the page's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { ago, duration, escapeName, escapeValue, number, parseTraceId, truncate } from "./static/base/format.js";
import { serviceColours } from "./static/base/colours.js";
import { attribute, displayValue, kindName, nanos, statusName } from "./static/base/otlp.js";

const START = 1_700_000_000_000_000_000n;

test("nanoseconds keep their last digit, nonsense is zero", () => {
  assert.equal(nanos("1700000000000000001"), 1_700_000_000_000_000_001n);
  assert.equal(nanos("soon"), 0n);
  assert.equal(nanos(undefined), 0n);
});

test("numbers have commas between their thousands", () => {
  assert.deepEqual([0, 999, 1000, -123_456, 10_027_008, 1234.5].map(number), ["0", "999", "1,000", "-123,456", "10,027,008", "1,234.5"]);
});

test("enums are read as numbers and as names", () => {
  assert.deepEqual([kindName(2), kindName("SPAN_KIND_CLIENT"), kindName(undefined), kindName(99)], ["SERVER", "CLIENT", "INTERNAL", "INTERNAL"]);
  assert.deepEqual([statusName({ code: 2 }), statusName({ code: "STATUS_CODE_OK" }), statusName(undefined)], ["ERROR", "OK", "UNSET"]);
});

test("every type of value is readable, and large integers exactly", () => {
  assert.deepEqual(displayValue({ stringValue: "" }), { type: "string", text: "" });
  assert.deepEqual(displayValue({ intValue: "9007199254740993" }), { type: "int", text: "9007199254740993" });
  assert.deepEqual(displayValue({ bytesValue: "AAH+" }), { type: "bytes", text: "0001fe" });
  assert.deepEqual(displayValue({ boolValue: false }), { type: "bool", text: "false" });
  assert.equal(displayValue(undefined).type, "empty");
  const values = [{ intValue: "1" }, { intValue: "9007199254740993" }, { stringValue: "1" }, { doubleValue: "NaN" }];
  assert.deepEqual(JSON.parse(displayValue({ arrayValue: { values } }).text), [1, "9007199254740993", "1", "NaN"]);
  assert.equal(attribute([{ key: "k", value: { intValue: 7 } }], "k"), "7");
  assert.equal(attribute([], "k"), null);
});

test("durations have three digits and the unit that fits", () => {
  const wanted = { 0: "0 ns", 999: "999 ns", 1234: "1.23 µs", 1_500_000: "1.5 ms", 2e9: "2 s", 125e9: "2 min 5 s", 7200e9: "2 h" };
  for (const [ns, text] of Object.entries(wanted)) assert.equal(duration(Number(ns)), text);
  assert.equal(ago(START, Number(START / 1_000_000n) + 90_000), "90 s ago");
});

test("a trace id is taken from hex, a traceparent and a page's address", () => {
  const id = "0af7651916cd43dd8448eb211c80319c";
  assert.deepEqual(parseTraceId(` ${id.toUpperCase()} `), { traceId: id, spanId: null });
  assert.deepEqual(parseTraceId(`00-${id}-b7ad6b7169203331-01`), { traceId: id, spanId: "b7ad6b7169203331" });
  assert.equal(parseTraceId(`http://127.0.0.1:16686/trace/${id}?span=b7`).traceId, id);
  for (const bad of ["", "0".repeat(32), "xyz", `${id}0`, "javascript:alert(1)"]) assert.equal(parseTraceId(bad), null);
});

test("the first digits of a trace id are left to the query API", () => {
  assert.deepEqual(parseTraceId("0AF7"), { traceId: "0af7", spanId: null });
  assert.equal(parseTraceId("http://127.0.0.1:16686/trace/0af7").traceId, "0af7");
});

test("nothing in a name is hidden, moved or a line of its own", () => {
  const wanted = {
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
  for (const [name, text] of Object.entries(wanted)) assert.equal(escapeName(name), text);
});

test("what scripts and emoji are made of stays as it is", () => {
  for (const name of ["שלום", "می\u200cخواهم", "👩\u200d💻", "❤\ufe0f", "葛\u{e0100}"]) assert.equal(escapeName(name), name);
});

test("a value keeps its lines and blanks, unless there is nothing else to see", () => {
  assert.equal(escapeValue("a\n\tb \n"), "a\n\tb \n");
  assert.equal(escapeValue("a\r\u202e"), "a\\r\\u202e");
  assert.equal(escapeValue(" \n"), "␣\\n");
});

test("a text is cut between characters", () => {
  assert.equal(truncate("abc", 3), "abc");
  assert.equal(truncate("abcd", 3), "ab…");
  assert.equal(truncate("a👩bc", 3), "a…");
});

test("a service has one colour, whatever the order", () => {
  assert.equal(serviceColours(["b", "a"])("b"), serviceColours(["a", "b", "a"])("b"));
  assert.equal(serviceColours([])("x"), "svc-none");
});
