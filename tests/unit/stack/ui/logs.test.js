// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import {
  apiParams,
  logMessage,
  logSummary,
  logsUrl,
  readPairs,
  readSearch,
  severity,
  validatePairs,
} from "./static/logs/params.js";

test("severity prefers the number and falls back to the text", () => {
  const label = (severityNumber, severityText) =>
    Object.values(severity({ severityNumber, severityText })).join(" ");
  assert.equal(label(9, "Information"), "INFO quiet");
  assert.equal(label(20), "ERROR error");
  assert.equal(label(0, "warning"), "WARNING warn");
  assert.equal(label(0, "notice"), "NOTICE quiet");
  assert.equal(label(0, "Critical"), "CRITICAL error");
  assert.equal(label(0), " quiet");
  assert.equal(severity({ severityNumber: 0, level: "ERROR" }).mark, "error");
  assert.equal(label(77), " quiet");
});

test("logSummary returns the first line of a string or an entire structured body", () => {
  const text = { body: { stringValue: "failed\n  at x()\n" } };
  const map = {
    body: {
      kvlistValue: {
        values: [{ key: "a", value: { arrayValue: { values: [{ intValue: "1" }] } } }],
      },
    },
  };
  assert.equal(logSummary(text), "failed …");
  assert.equal(logMessage(text), "failed\n  at x()\n");
  assert.equal(logSummary(map), '{ "a": [ 1 ] }');
  assert.equal(logSummary({ body: {}, eventName: "click" }), "click");
});

test("readPairs parses quoted values and validatePairs reports invalid input", () => {
  assert.deepEqual(readPairs('a.b=1 name="Ada L" empty=""'), [
    ["a.b", "1"],
    ["name", "Ada L"],
    ["empty", ""],
  ]);
  assert.equal(validatePairs(' a=1  b="x y" '), "");
  assert.match(validatePairs("a=1 oops"), /oops/);
  assert.match(validatePairs('a="x'), /Invalid filter/);
});

test("log search round-trips through the URL", () => {
  const address =
    "/logs?words=%22card+declined%22&severity=error&attributes=n%3D1&environment=prod&lookback=6h";
  const search = readSearch(new URL(address, "http://x").searchParams, 21_600_000);
  assert.equal(logsUrl(search), address);
  assert.deepEqual(apiParams(search), {
    words: '"card declined"',
    service: "",
    severity: "error",
    environment: "prod",
    attributes: '{"n":"1"}',
    start: "1970-01-01T00:00:00.000Z",
    end: "1970-01-01T06:00:00.000Z",
  });
});

test("validatePairs rejects different values for one key", () => {
  assert.match(validatePairs("a=1 b=1 a=2"), /^a has several values/);
  assert.equal(validatePairs('a=1 a="1"'), "");
});
