// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { rate } from "./static/base/format.js";
import { tracesWith } from "./static/base/queries.js";
import {
  doctorCommand,
  externalGrpcEndpoint,
  externalUrl,
  firstSteps,
} from "./static/home/commands.js";
import {
  byUrgency,
  excludeFrequentQuery,
  groupByRoot,
  perRequest,
  stoppedServices,
  totalOf,
  verdictOf,
} from "./static/home/model.js";
import {
  bandsOf,
  isSymptom,
  markdownOf,
  periodText,
  severityOf,
  signalOf,
} from "./static/incidents/model.js";

function summary(traceId, rootServiceName, rootOperationName) {
  return { traceId, rootServiceName, rootOperationName };
}

test("rate uses two significant digits and a suitable unit", () => {
  const expected = [
    [1234.5, "1,235/s"],
    [12.34, "12/s"],
    [0.0534, "3.2/min"],
    [0.0005, "1.8/h"],
    [0, "0/h"],
  ];
  for (const [perSecond, text] of expected) assert.equal(rate(perSecond), text);
});

const found = (...incidents) => ({ incidents, state: "current", notice: "" });
const busy = (errors) => [{ service: "a", calls: 100, errors, callsPerSecond: 2, p95: 5 }];

test("verdictOf says that requests are failing only while they are", () => {
  const minutes = (...counts) => {
    const points = counts.map(([calls, errors], at) => ({ start: at * 60e6, calls, errors }));
    const [calls, errors] = [0, 1].map((at) => counts.reduce((sum, each) => sum + each[at], 0));
    return [{ ...busy(errors)[0], calls, errorRatio: errors / calls, points }];
  };
  const recovered = (service) =>
    found({
      status: "recovered",
      endTimeUnixNano: String(70e9),
      operations: [{ service, failed: 60 }],
    });
  const cases = [
    [found(), minutes([50, 50], [50, 0]), "No ongoing incidents"],
    [found(), minutes([98, 50], [2, 0]), "50% of requests are failing"],
    [recovered("a"), minutes([50, 50], [50, 10]), "No ongoing incidents"],
    [recovered("b"), minutes([50, 50], [50, 10]), "60% of requests are failing"],
    [recovered("a"), minutes([50, 50], [50, 10], [50, 10]), "20% of requests are failing"],
  ];
  for (const [result, current, title] of cases)
    assert.equal(verdictOf(result, current).title, title);
  assert.match(
    verdictOf(found(), cases[0][1]).detail,
    /^In the last 2 to 3 minutes: .* 50% failed/,
  );
});

test("verdictOf does not take health checks for requests", () => {
  const idle = [{ ...busy(0)[0], calls: 0, healthChecks: busy(0)[0] }];
  assert.equal(verdictOf(found(), idle).title, "Only health checks in the last 2 minutes");
});

test("verdictOf is green only with current, healthy traffic that can be judged", () => {
  const cases = [
    [found({ status: "recovered" }), busy(1), "good", "No ongoing incidents"],
    [found({ status: "ongoing", effect: "slow" }), busy(0), "warn", "1 ongoing incident"],
    [found({ status: "ongoing", effect: "failing" }), [], "error", "1 ongoing incident"],
    [found({ status: "became_baseline" }), busy(0), "warn", "1 incident without a recovery"],
    [found(), busy(40), "error", "40% of requests are failing"],
    [found(), [], "quiet", "No spans in the last 2 minutes"],
    [{ ...found(), state: "no_data", notice: "None for 39 min." }, [], "quiet", "None for 39 min."],
    [found(), null, "quiet", "No incidents in the selected range"],
    [{ ...found(), state: "too_little_data" }, busy(0), "quiet", "Receiving spans"],
  ];
  for (const [incidents, current, ...expected] of cases) {
    const { tone, title } = verdictOf(incidents, current);
    assert.deepEqual([tone, title], expected);
  }
});

test("verdictOf claims nothing unless the state is current, and always has the notice", () => {
  for (const state of [
    "too_little_data",
    "no_data",
    "lagging",
    "failed",
    "unheard_of",
    "current",
  ]) {
    for (const current of [busy(0), busy(40), [], null]) {
      for (const incidents of [[], [{ status: "recovered" }], [{ status: "ongoing" }]]) {
        const { tone, title, notice } = verdictOf(
          { incidents, state, enoughData: true, notice: "Why." },
          current,
        );
        assert.equal(notice, "Why.");
        if (state !== "current")
          assert.doesNotMatch(`${tone} ${title}`, /good|(no|0) (ongoing )?incidents/i);
      }
    }
  }
});

test("verdictOf is not green while a hold is active", () => {
  const holds = [{ active: true }, { active: false }];
  const cases = [
    [holds, busy(0), "quiet", "No ongoing incidents"],
    [holds, null, "quiet", "No incidents in the selected range"],
    [holds.slice(1), busy(0), "good", "No ongoing incidents"],
  ];
  for (const [each, current, ...expected] of cases) {
    const { tone, title } = verdictOf({ ...found(), holds: each }, current);
    assert.deepEqual([tone, title], expected);
  }
});

test("verdictOf is not green if a part of the evaluation failed", () => {
  const { tone, title, notice } = verdictOf(
    { ...found(), complete: false, notice: "Why." },
    busy(0),
  );
  assert.deepEqual([tone, title, notice], ["warn", "Incidents may be missing", "Why."]);
});

test("stoppedServices omits a service that still receives some requests", () => {
  const loss = {
    status: "ongoing",
    effect: "silent",
    symptom: "traffic_loss",
    causes: [{ name: "a", kind: "service" }],
  };
  assert.equal(stoppedServices([loss], busy(0)).size, 0);
});

test("markdownOf has the withdrawn status and the escaped hold, and no empty path", () => {
  const incident = {
    status: "withdrawn",
    summary: "",
    startTimeUnixNano: "0",
    endTimeUnixNano: "1",
    causes: [{ name: "a", evidence: "b" }],
    path: [],
    operations: [],
  };
  const text = markdownOf({ ...incident, hold: { active: false, reason: "<b>" } }, null, "");
  assert.match(text, /^Withdrawn\. /m);
  assert.ok(text.includes("The notification was withheld. \\<b\\>"));
  assert.doesNotMatch(text, /Path/);
});

test("bandsOf shades each episode, and the last one until the incident ends", () => {
  const episodes = [
    [1, 2],
    [5, 6],
  ].map(([start, end]) => ({ startTimeUnixNano: `${start}e6`, endTimeUnixNano: `${end}e6` }));
  const bands = bandsOf({ startTimeUnixNano: "1e6", endTimeUnixNano: null, episodes });
  assert.deepEqual(
    bands.map(({ startMs }) => startMs),
    [1, 5],
  );
  assert.deepEqual([bands[0].endMs, bands[1].endMs > 6], [2, true]);
});

test("signalOf names the signals that are counted per second", () => {
  const labels = ["request", "unfinished", "log"].map(
    (signal) => signalOf({ signal, unit: "requests_per_second" })[0],
  );
  assert.deepEqual(labels, ["Request rate", "Unfinished requests", "Error log records"]);
});

test("stoppedServices omits a service that has recovered or returned", () => {
  const stop = (name, status) => ({
    status,
    effect: "silent",
    causes: [
      { name, kind: "service" },
      { name: "mail", kind: "queue" },
    ],
  });
  const incidents = [
    stop("a", "became_baseline"),
    stop("b", "became_baseline"),
    stop("c", "recovered"),
    stop("d", "ongoing"),
  ];
  assert.deepEqual(
    [...stoppedServices(incidents, [{ service: "a" }, { service: "d" }])],
    ["b", "d"],
  );
});

test("isSymptom needs the period and a failing endpoint of one incident", () => {
  const operations = [
    { service: "api", operation: "GET /a", failed: 7 },
    { service: "api", operation: "GET /b", failed: 0 },
  ];
  const incidents = [{ startTimeUnixNano: "100e9", endTimeUnixNano: "130e9", operations }];
  const group = {
    status: "open",
    firstSeenUnixNano: "99e9",
    lastSeenUnixNano: "130e9",
    endpoints: [{ service: "api", name: "GET /a" }],
  };
  assert.equal(isSymptom(group, incidents), true);
  for (const change of [
    { firstSeenUnixNano: "50e9" },
    { lastSeenUnixNano: "140e9" },
    { status: "regressed" },
    { endpoints: [{ service: "api", name: "GET /b" }] },
  ]) {
    assert.equal(isSymptom({ ...group, ...change }, incidents), false);
  }
});

test("totalOf weights error ratios by calls, and takes the highest p95", () => {
  const total = totalOf([...busy(10), { calls: 300, errors: 0, callsPerSecond: 6, p95: 9 }]);
  assert.deepEqual(total, {
    calls: 400,
    callsPerSecond: 8,
    errorRatio: 0.025,
    rejected: 0,
    p95: 9,
  });
});

test("totalOf counts a request through a proxy once", () => {
  const proxy = { calls: 100, errors: 20, callsPerSecond: 2, p95: 9 };
  const forwarded = { calls: 90, errors: 10, callsPerSecond: 1.5 };
  const backend = { calls: 190, errors: 10, callsPerSecond: 3.5, p95: 8, forwarded };
  const { calls, callsPerSecond, errorRatio } = totalOf([proxy, backend]);
  assert.deepEqual([calls, callsPerSecond, errorRatio], [200, 4, 0.1]);
});

test("byUrgency sorts by errors, then by calls", () => {
  const services = [
    { service: "idle", errors: 0, calls: 1 },
    { service: "busy", errors: 0, calls: 9 },
    { service: "job", errors: 0, calls: 0, spans: { errors: 2, calls: 2 } },
  ];
  assert.deepEqual(
    byUrgency(services).map(({ service }) => service),
    ["job", "busy", "idle"],
  );
});

test("groupByRoot groups traces and excludeFrequentQuery excludes frequent roots", () => {
  const kinds = groupByRoot([
    summary("1", "a", "beat"),
    summary("2", "a", "order"),
    summary("3", "b", "beat"),
    summary("4"),
  ]);
  assert.deepEqual(
    kinds.map(({ operation, traces }) => [operation, traces.length]),
    [
      ["beat", 2],
      ["order", 1],
      [undefined, 1],
    ],
  );
  assert.equal(
    excludeFrequentQuery(kinds.slice(0, 1)),
    '{ span:parentID = "" && kind != client && name != "beat" }',
  );
});

test("tracesWith encodes the conditions and time range", () => {
  const url = new URL(
    tracesWith({ startMs: 0, endMs: 1, lookback: "6h" }, 'name = "a"', false, "status = error"),
    "http://x",
  );
  assert.deepEqual(Object.fromEntries(url.searchParams), {
    traceql: '{ name = "a" && status = error }',
    lookback: "6h",
  });
});

test("externalUrl uses the browser's hostname", () => {
  assert.equal(externalUrl("http://127.0.0.1:4318", "localhost"), "http://127.0.0.1:4318");
  assert.equal(
    externalUrl("http://127.0.0.1:4318", "traces.example"),
    "http://traces.example:4318",
  );
});

function listeners(otlpHttp, protection = "none") {
  const number = Number(new URL(otlpHttp).port);
  const ports = [{ number, protection, encrypted: otlpHttp.startsWith("https") }];
  return { otlpHttp, otlpGrpc: "127.0.0.1:4317", ports };
}

const texts = ({ steps }) => steps.map(({ text }) => text);

test("firstSteps omits the options only if both ports are the defaults", () => {
  assert.deepEqual(
    texts(firstSteps(listeners("http://127.0.0.1:4318"), "http://localhost:16686")),
    [
      "zerostate trace import --example",
      "zerostate run script.py",
      "export OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318\nexport OTEL_SERVICE_NAME=my-service",
    ],
  );
  const [load] = texts(firstSteps(listeners("http://127.0.0.1:5"), "http://127.0.0.1:16686"));
  assert.equal(load, "zerostate trace import --example --url http://127.0.0.1:16686");
});

test("firstSteps explains each placeholder that the receiver requires", () => {
  for (const [protection, placeholder] of [
    ["token", "TOKEN"],
    ["basicauth", "CREDENTIALS"],
    ["certificate", "KEY_FILE"],
    ["none", "CA_FILE"],
  ]) {
    const result = firstSteps(listeners("https://127.0.0.1:5", protection), "https://a:1");
    for (const text of texts(result)) assert.match(text, /https:\/\/a:5/);
    for (const text of [...texts(result), result.notes.join()])
      assert.ok(text.includes(placeholder), text);
  }
});

test("firstSteps offers only the variables without an OTLP/HTTP receiver", () => {
  const about = { otlpHttp: "", otlpGrpc: "127.0.0.1:7", ports: [] };
  const [text, ...others] = texts(firstSteps(about, "http://a:1"));
  assert.match(text, /ENDPOINT=http:\/\/a:7\n[^]*PROTOCOL=grpc$/);
  assert.deepEqual(others, []);
});

test("firstSteps uses the syntax of PowerShell on Windows", () => {
  const { steps } = firstSteps(listeners("http://127.0.0.1:5", "token"), "http://a:1", true);
  const text = texts({ steps: [...steps, ...steps[2].examples] }).join("\n");
  assert.match(text, /^\$env:OTEL_EXPORTER_OTLP_ENDPOINT = "http:\/\/a:5"$/m);
  assert.doesNotMatch(text, /^export |&&|<<|\\$/m);
});

test("externalGrpcEndpoint has a scheme only with TLS", () => {
  assert.equal(externalGrpcEndpoint("127.0.0.1:4317", "traces.example"), "traces.example:4317");
  assert.equal(
    externalGrpcEndpoint("https://127.0.0.1:4317", "traces.example"),
    "https://traces.example:4317",
  );
  assert.equal(externalGrpcEndpoint("127.0.0.1:4317", "localhost"), "127.0.0.1:4317");
});

test("doctorCommand adds --url for a non-default origin", () => {
  assert.equal(doctorCommand("http://127.0.0.1:16686"), "zerostate doctor");
  assert.equal(
    doctorCommand("https://traces.example"),
    "zerostate doctor --url https://traces.example",
  );
});

test("periodText leaves the duration of an ongoing incident to its summary", () => {
  const incident = { startTimeUnixNano: "60000000000", endTimeUnixNano: null };
  assert.match(periodText(incident), /^Since [^,]+$/);
  assert.match(periodText({ ...incident, endTimeUnixNano: "90000000000" }), /^From .+, for 30 s$/);
});

test("severityOf is red if requests failed or stopped, whatever the effect", () => {
  const cases = [
    [{ effect: "slow", failedRequests: 925 }, "error"],
    [{ effect: "slow", failedRequests: 0 }, "warn"],
    [{ effect: "silent", failedRequests: 0 }, "error"],
    [{ effect: "slow", mechanism: { kind: "stopped" }, failedRequests: 0 }, "error"],
    [{ effect: "failing", symptom: "logging_errors", failedRequests: 0 }, "warn"],
  ];
  for (const [incident, expected] of cases) assert.equal(severityOf(incident), expected);
});

test("verdictOf is not green while the stack has warnings", () => {
  assert.equal(verdictOf(found(), busy(0), ["notifications fail"]).tone, "warn");
  assert.equal(verdictOf(found(), busy(40), ["notifications fail"]).tone, "error");
});

test("verdictOf is green for idle peers, unless an incident has not recovered", () => {
  const idle = { incidents: [], state: "idle", notice: "Idle." };
  assert.equal(verdictOf(idle, []).tone, "good");
  assert.equal(verdictOf({ ...idle, incidents: [{ status: "no_data" }] }, []).tone, "warn");
});

test("groupByRoot puts requests before newer background work and health checks", () => {
  const purposes = ["health_check", "background", "request"];
  const summaries = purposes.map((purpose) => ({
    rootOperationName: purpose,
    title: { name: purpose, purpose },
  }));
  const operations = groupByRoot(summaries).map(({ operation }) => operation);
  assert.deepEqual(operations, purposes.toReversed());
});

test("perRequest has no figure without requests", () => {
  const steps = [totalOf([{ calls: 1, p95: 7 }]), totalOf([])];
  assert.deepEqual(
    perRequest(steps[1], steps, ({ p95 }) => p95),
    { overall: null, values: [7, null] },
  );
});
