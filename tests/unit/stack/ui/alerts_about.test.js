// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import {
  describeAccess,
  diskSize,
  dropReason,
  exporterSummaries,
  formatRetention,
  losses,
} from "./static/about/labels.js";
import {
  alertRange,
  condition,
  measuresQueues,
  ownLabels,
  sortByUrgency,
  stateAge,
  valueFormat,
} from "./static/alerts/labels.js";

const RULE = {
  expr: "{ } | rate() > 5",
  comparison: ">",
  threshold: 5,
  forSeconds: 0,
  rangeSeconds: 300,
  labels: {},
};

test("valueFormat infers the unit from the rule expression", () => {
  const slow = { ...RULE, expr: "{ } | quantile_over_time(duration, .95) by (name) > 0.4" };
  const share = { ...RULE, expr: "({ status = error } | rate()) / ({ } | rate()) > 0.1" };
  assert.equal(valueFormat(slow)(0.5632), "563 ms");
  assert.equal(valueFormat(share)(0.02439), "2.44%");
  assert.equal(valueFormat(RULE)(1234.5), "1,230");
});

test("a queue rule has an exact count or a duration, and no search", () => {
  const rule = (expr) => ({ ...RULE, expr, traceql: "" });
  assert.equal(valueFormat(rule("queue_waiting > 100"))(1234), "1,234");
  assert.equal(valueFormat(rule('queue_oldest_seconds{queue="a"} > 5m'))(300), "5 min");
  assert.ok(measuresQueues(rule("queue_waiting > 100")));
  assert.ok(!measuresQueues({ ...RULE, traceql: "{ }" }));
  assert.ok(!measuresQueues({ ...rule("log_records > 0"), logFilters: {} }));
});

test("condition formats the operator, threshold and pending period", () => {
  assert.equal(condition(RULE), "> 5");
  assert.equal(condition({ ...RULE, comparison: "<=", forSeconds: 300 }), "≤ 5 for 5 min");
});

test("sortByUrgency ranks evaluation errors just below firing rules", () => {
  const rules = [
    { state: "inactive" },
    { state: "inactive", lastError: "x" },
    { state: "pending" },
    { state: "firing" },
  ];
  assert.deepEqual(sortByUrgency(rules), [rules[3], rules[1], rules[2], rules[0]]);
});

test("ownLabels drops static labels and alertRange covers the evaluation window", () => {
  const rule = { ...RULE, forSeconds: 60, labels: { severity: "page" } };
  const labels = { alertname: "A", severity: "page", "resource.service.name": "shop" };
  assert.deepEqual(ownLabels(rule, labels), [["service.name", "shop"]]);
  const alert = { state: "resolved", since: "1970-01-01T01:00:00Z" };
  assert.deepEqual(alertRange(rule, alert, 0), {
    startMs: 3_240_000,
    endMs: 3_600_000,
    lookback: "",
  });
  assert.equal(alertRange(rule, { ...alert, state: "firing" }, 9e6).endMs, 9e6);
});

test("losses gives a reason and advice, including for unknown reasons", () => {
  const ledger = {
    droppedSpans: { malformed_ids: 2, "filter/noise": 5 },
    sampledOutSpans: { "filter/noise": 5 },
    refusedRequests: { too_large: 0, some_day: 1 },
    unstoredItems: { logs: 7 },
    store: { damagedSegments: 0, corruptRegions: 0 },
  };
  assert.deepEqual(
    losses(ledger).map(({ count, what }) => [count, what]),
    [
      [2, "span"],
      [5, "span"],
      [1, "request"],
      [7, "log record"],
    ],
  );
  assert.equal(losses(ledger)[1].why, "sampled out by filter/noise");
  assert.equal(losses(ledger)[2].why, "some day");
  assert.match(losses(ledger)[3].advice, /OTEL_LOGS_EXPORTER=none/);
});

test("dropReason names the component and the reason", () => {
  assert.equal(
    dropReason({ component: "tail_sampling", reason: "sampled_out" }),
    "sampled out by tail_sampling",
  );
  assert.equal(dropReason({ component: "otlp", reason: "queue_full" }), "queue full (otlp)");
});

test("exporterSummaries is empty when the local store is the only exporter", () => {
  const nothing = { sentSpans: 0, queuedSpans: 0, droppedSpans: {} };
  assert.deepEqual(exporterSummaries({ exporters: { zerostate: nothing } }), []);
  const other = { sentSpans: 1, queuedSpans: 2000, droppedSpans: { queue_full: 3 } };
  assert.deepEqual(exporterSummaries({ exporters: { zerostate: nothing, otlp: other } }), [
    ["zerostate", "0 spans sent"],
    ["otlp", "1 span sent, 2,000 queued, 3 dropped (queue full)"],
  ]);
});

test("diskSize and formatRetention use the units of the CLI flags", () => {
  assert.deepEqual([0, 999, 2e10, 1.5e6].map(diskSize), ["0 B", "999 B", "20 GB", "1.5 MB"]);
  assert.deepEqual([604_800, 43_200, 5400].map(formatRetention), [
    "7 days",
    "12 hours",
    "90 minutes",
  ]);
});

test("describeAccess reports exposure, authentication and TLS", () => {
  const port = {
    purpose: "page",
    number: 16686,
    exposed: true,
    encrypted: true,
    protection: "token",
  };
  assert.equal(describeAccess(port), "Remote access, token authentication, TLS (port 16686)");
  assert.equal(
    describeAccess({ ...port, exposed: false, encrypted: false, protection: "none" }),
    "Localhost only, no authentication, no TLS (port 16686)",
  );
});

test("stateAge reports a duration for active alerts and an age otherwise", () => {
  const since = "1970-01-01T00:01:00Z";
  assert.equal(stateAge("firing", since, 600_000), "firing for 9 min");
  assert.equal(stateAge("pending", since, 0), "pending for 1 s");
  assert.equal(stateAge("resolved", since, 600_000), "9 min ago");
});
