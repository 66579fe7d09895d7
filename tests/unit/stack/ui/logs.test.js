// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import {
  apiParams,
  logMessage,
  logSummary,
  logsUrl,
  otherFields,
  readPairs,
  readSearch,
  severity,
  validatePairs,
  withPair,
} from "./static/logs/params.js";
import { readWords, wordsText } from "./static/logs/words.js";

test("severity prefers the number and falls back to the text", () => {
  const label = (severityNumber, severityText, effectiveSeverity) =>
    Object.values(severity({ severityNumber, severityText, effectiveSeverity })).join(" ");
  assert.equal(label(9, "Information", 9), "INFO quiet");
  assert.equal(label(20, undefined, 20), "ERROR error");
  assert.equal(label(0, "warning", 13), "WARNING warn");
  assert.equal(label(0, "odd", 0), "ODD quiet");
  assert.equal(label(0, undefined, 17), "ERROR error");
  assert.equal(label(77, undefined, 0), " quiet");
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

test("a structured record shows its message, and then its other fields", () => {
  const fields = { level: "error", msg: "declined\nby the bank", "order.id": "7" };
  const log = { body: { kvlistValue: {} }, bodyMessage: fields.msg, fields };
  assert.equal(logSummary(log), "declined …");
  assert.equal(otherFields(log), "level=error order.id=7");
  assert.equal(otherFields({ fields }), "");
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
    exclude: "",
    service: "",
    logger: "",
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

test("a minus sign excludes a word, except in quotes, numbers and long options", () => {
  const text = 'a-b "-v" -5 -.5 --flag - -ping -/health -"two words" -"404"';
  const search = readWords(text);
  assert.deepEqual(search, {
    words: 'a-b "-v" -5 -.5 --flag -',
    exclude: 'ping /health "two words" "404"',
  });
  assert.equal(wordsText(search), text);
});

test("wordsText keeps the meaning of a link's words", () => {
  assert.equal(wordsText({ words: "-v", exclude: "404 --flag" }), '"-v" -"404" -"--flag"');
});

test("withPair replaces a key's value, and quotes any key and value", () => {
  for (const value of ['say "hi"', '"', "", "a=b", "C:\\dir\\"]) {
    const text = withPair('n=1 "a key"=old', "a key", value);
    assert.deepEqual(readPairs(text), [
      ["n", "1"],
      ["a key", value],
    ]);
    assert.equal(validatePairs(text), "");
  }
});
