// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { markdownOf, queryLink } from "./static/incidents/model.js";

const PERIOD = { startTimeUnixNano: "60000000000", endTimeUnixNano: "120000000000" };
const RANGE = { start: "1970-01-01T00:01:00.000Z", end: "1970-01-01T00:02:00.000Z" };
const TEXT = '{ span.tenant = "a&b) #<i>" }';
const QUERY = {
  ...PERIOD,
  signal: "traces",
  service: "",
  text: TEXT,
  parameters: {},
  statistic: "",
};

const INCIDENT = {
  ...PERIOD,
  id: "1",
  summary: "Slow.",
  status: "recovered",
  causes: [{ name: "api", evidence: "slow" }],
  path: [],
  operations: [],
};

test("queryLink opens the view of each signal with the text and the period", () => {
  const expected = [
    ["traces", "", "/search", { traceql: TEXT }],
    ["logs", "api", "/logs", { service: "api", words: TEXT }],
    ["logs", "", "/logs", { words: TEXT }],
    ["metrics", "api", "/service-metrics", { service: "api", name: TEXT }],
  ];
  for (const [signal, service, path, params] of expected) {
    const url = new URL(queryLink({ ...QUERY, signal, service }).url, "http://ui");
    assert.deepEqual(
      [url.pathname, Object.fromEntries(url.searchParams)],
      [path, { ...params, ...RANGE }],
    );
  }
});

test("queryLink passes the conditions and the statistic in the form of each view", () => {
  const attributes = JSON.stringify({ pod: "web 1", odd: 'a"b', pid: "7" });
  const paramsOf = (query) =>
    Object.fromEntries(new URL(queryLink({ ...QUERY, ...query }).url, "http://ui").searchParams);

  const logs = paramsOf({
    signal: "logs",
    parameters: { attributes, environment: "prod", severity: "warn" },
  });
  const metrics = paramsOf({
    signal: "metrics",
    parameters: { attributes, groupBy: "state", step: "5s" },
    statistic: "rate",
  });

  assert.deepEqual(logs, {
    words: TEXT,
    environment: "prod",
    severity: "warn",
    attributes: 'pod="web 1" pid="7"',
    ...RANGE,
  });
  assert.deepEqual(metrics, {
    name: TEXT,
    attributes,
    groupBy: "state",
    statistic: "rate",
    ...RANGE,
  });
});

test("markdownOf lists the reasons first, with escaped text and an intact link", () => {
  const reason = { text: "tenant = [a](b)", evidence: "*9* of 9", query: QUERY };
  const [, , , title, item] = markdownOf(
    { ...INCIDENT, reasons: [reason] },
    null,
    "http://ui/prefix",
  ).split("\n\n");
  assert.equal(title, "**Reasons**");
  const [, words, url] = item.match(
    /^- (.*) \[View traces\]\((http:\/\/ui\/prefix\/search\?[^\s()<>]+)\)$/,
  );
  assert.equal(words, "tenant = \\[a\\](b) (\\*9\\* of 9).");
  assert.equal(new URL(url).searchParams.get("traceql"), TEXT);
});

test("markdownOf omits the heading if an incident has no reasons", () => {
  assert.doesNotMatch(markdownOf(INCIDENT, null, ""), /Reasons/);
});
