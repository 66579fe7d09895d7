// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { ofEnvironment, quoted } from "./static/base/queries.js";
import { readSearch, searchUrl } from "./static/search/url_state.js";
import {
  axesOf,
  durationTicks,
  nearest,
  pixelOf,
  pointAtPixel,
  timeTicks,
} from "./static/search/axes.js";
import { splitComparison } from "./static/search/common_attributes.js";
import {
  fieldOf,
  inputOf,
  literalOf,
  readConditions,
  writeConditions,
} from "./static/search/conditions.js";
import { readDraft, writeDraft } from "./static/search/calls.js";
import { labelsOf } from "./static/search/labels.js";
import { recentSearches, remember } from "./static/search/recent.js";
import { contextAt, suggestions } from "./static/search/suggest.js";
import {
  attributeField,
  isMetrics,
  spanSelectorOf,
  tokens,
  unquoted,
} from "./static/search/tokens.js";
import { dateTime, timeZone } from "./static/base/format.js";
import { startLabel } from "./static/search/traces.js";

const NOW = Date.UTC(2026, 0, 2);
const KNOWN = [
  "span.http.route",
  "event.http.route",
  "event.exception.type",
  "span.fuel",
  "resource.region",
];

const queryOf = (address) => readSearch(new URLSearchParams(address), KNOWN, NOW).query;

test("tokens concatenate to the original query", () => {
  for (const query of [
    '{ span."a b" =~ `x` && duration>1.5ms } // end',
    '{ .a = "open',
    "{ span. } | ?",
    "👩 \\",
    "",
  ]) {
    assert.equal(
      tokens(query)
        .map(({ text }) => text)
        .join(""),
      query,
    );
  }
  const kinds = tokens('{span.a=1&&.b!="x"}->>{}').map(({ kind }) => kind);
  assert.deepEqual(kinds, [
    "operator",
    "attribute",
    "operator",
    "number",
    "operator",
    "attribute",
    "operator",
    "string",
    "operator",
    "operator",
    "operator",
    "operator",
  ]);
});

test("strings and attribute names round-trip through quoting", () => {
  for (const text of ["", "a b", 'Ann "A."', "two\nlines", "\\", "`"])
    assert.equal(unquoted(quoted(text)), text);
  assert.equal(unquoted("`a\\`"), "a\\");
  assert.equal(unquoted('"a\nb"'), "a\nb");
  assert.equal(unquoted('"open'), null);
  assert.equal(attributeField("span", "http.route"), "span.http.route");
  assert.equal(attributeField("", 'user "x"'), '."user \\"x\\""');
});

test("simple queries round-trip through the query builder", () => {
  const query =
    '{ resource.service.name = "shop" && duration >= 5ms && span.a = -1.5 && status = error && .b = nil }';
  assert.equal(writeConditions(readConditions(query)), query);
  assert.deepEqual(readConditions("{ span:duration>1s&&span.cached }"), [
    { field: "duration", operator: ">", value: "1s" },
    { field: "span.cached", operator: "=", value: "true" },
  ]);
  for (const empty of ["", "{ }", " {}\n"]) assert.deepEqual(readConditions(empty), []);
});

test("readConditions returns null for unsupported queries", () => {
  const more = [
    "{ .a = 1 || .b = 2 }",
    "{ } >> { }",
    "{ } | rate()",
    "{ .a = .b }",
    "{ .a + 1 = 2 }",
    "{ .a = 1 // why\n}",
    "{ .a = }",
    "{ .a = 1 && }",
    "{ && .a = 1 }",
    "{ .a = 1",
    "{ error }",
  ];
  for (const query of more) assert.equal(readConditions(query), null, query);
});

test("literalOf infers the literal type from the field and input", () => {
  const typed = [
    ["span.a", "=", "500", "500"],
    ["span.a", "=", '"500"', '"500"'],
    ["name", "=", "500", '"500"'],
    ["status", "=", "error", "error"],
    ["span.a", "=", "error", '"error"'],
    ["span.a", "=~", "5..", '"5.."'],
    ["span.a", ">", "100ms", "100ms"],
    ["span.a", "=", "GET ", '"GET "'],
  ];
  for (const [field, operator, text, value] of typed) {
    assert.equal(literalOf(field, operator, text), value);
    assert.equal(literalOf(field, operator, inputOf({ field, operator, value })), value);
  }
});

test("fieldOf resolves unscoped attribute names", () => {
  const meant = {
    "http.route": ".http.route",
    "exception.type": "event.exception.type",
    unknown: ".unknown",
    "span.x": "span.x",
    name: "name",
    "trace:id": "trace:id",
    "a b": '."a b"',
    " ": "",
  };
  for (const [typed, field] of Object.entries(meant)) assert.equal(fieldOf(typed, KNOWN), field);
});

test("legacy URL parameters translate to TraceQL", () => {
  assert.equal(
    queryOf("service=a%20b&operation=GET%20&minDuration=1.5ms&maxDuration=2s"),
    '{ resource.service.name = "a b" && name = "GET " && duration >= 1.5ms && duration <= 2s }',
  );
  assert.equal(
    queryOf('tags=error=true fuel=9007199254740993 exception.type="My Error"'),
    '{ status = error && .fuel = 9007199254740993 && event.exception.type = "My Error" }',
  );
  assert.equal(
    queryOf("tags=http.route=/x"),
    '{ (.http.route = "/x" || event.http.route = "/x") }',
  );
  assert.equal(queryOf("tags=span.kind=SERVER&traceql={ .a = 1 }"), "{ .a = 1 && kind = server }");
  assert.equal(
    queryOf("service=x&traceql={ } >> { }"),
    '{ } >> { } | { resource.service.name = "x" }',
  );
  assert.equal(queryOf("tags=fuel"), "{ fuel }");
});

test("readSearch accepts Jaeger UI URLs", () => {
  const address = `service=x&tags=${encodeURIComponent('{"http.status_code":"500"}')}&start=${NOW - 5000}000&end=${NOW}000&lookback=custom`;
  const { query, range } = readSearch(new URLSearchParams(address), [], NOW);
  assert.equal(query, '{ resource.service.name = "x" && .http.status_code = 500 }');
  assert.deepEqual(range, { startMs: NOW - 5000, endMs: NOW, lookback: "" });
});

test("search state round-trips through the URL", () => {
  const search = {
    query: '{ name = "a&b" }',
    show: "spans",
    sort: "longest",
    limit: 50,
    range: { startMs: NOW - 1000, endMs: NOW, lookback: "" },
  };
  assert.deepEqual(
    readSearch(new URL(searchUrl(search), "http://x").searchParams, [], NOW),
    search,
  );
  const { limit, show, range } = readSearch(
    new URLSearchParams("limit=-3&show=x&lookback=ever"),
    [],
    NOW,
  );
  assert.deepEqual([limit, show, range.lookback], [100, "traces", "1h"]);
});

test("suggestions depend on the context at the caret", () => {
  const at = (text) => {
    const place = contextAt(text, text.length);
    return suggestions(place, { fields: KNOWN, values: ['"GET /"', "500"] }).map(
      ({ label }) => label,
    );
  };
  assert.deepEqual(at("{ span.h"), ["span.http.route"]);
  assert.deepEqual(at("{ http"), ["span.http.route", "event.http.route"]);
  assert.deepEqual(at("{ .a = 1 && dur").slice(0, 1), ["duration"]);
  assert.ok(at("{ name ").includes("=~"));
  assert.deepEqual(at('{ name = "g'), ['"GET /"']);
  assert.deepEqual(at("{ name = "), ['"GET /"', "500"]);
  assert.deepEqual(at("{ status = error ").slice(0, 2), ["&&", "||"]);
  assert.ok(at("{ } | ra").includes("rate()"));
  assert.ok(at("{ } | rate() by (").includes("resource.region"));
  assert.ok(at("{ } ").includes(">> { … }"));
  assert.deepEqual(at('{ name = "GET /"'), []);
});

test("a suggestion replaces the entire token", () => {
  const query = "{ span.http.x = 1 }";
  const { from, to, written } = contextAt(query, 8);
  assert.deepEqual([query.slice(from, to), written], ["span.http.x", "span.h"]);
  assert.equal(contextAt('{ name = "a" && .b = "c" }', 22).field, ".b");
});

test("spanSelectorOf extracts the selector of a metrics query", () => {
  assert.ok(isMetrics("{ } | rate()"));
  assert.ok(!isMetrics('{ name = "rate" } | count() > 1'));
  assert.equal(spanSelectorOf("{ .a } | select(.b) | rate() by (c)"), "{ .a } | select(.b)");
  assert.equal(
    spanSelectorOf("({ status = error } | rate()) / ({ } | rate())"),
    "{ status = error }",
  );
  assert.equal(spanSelectorOf("{ .a }"), "{ .a }");
});

test("splitComparison separates the scope from the selection", () => {
  const among = ['resource.service.name = "pay"'];
  assert.deepEqual(splitComparison('{ resource.service.name = "pay" && status = error }'), {
    among,
    selection: ["status = error"],
  });
  for (const query of ["{ }", '{ name = "x" }', "{ traceDuration > 1s }", "{ .a = 1 } >> { }"])
    assert.equal(splitComparison(query), null, query);
});

test("dateTime shows the zone that applies at that time", (t) => {
  const original = process.env.TZ;
  t.after(() => (original === undefined ? delete process.env.TZ : (process.env.TZ = original)));
  const shown = (zone, month) => {
    process.env.TZ = zone;
    return dateTime(BigInt(Date.UTC(2026, month, 1, 12)) * 1_000_000n).slice(11);
  };
  assert.equal(shown("UTC", 0), "12:00:00.000 UTC");
  assert.equal(shown("Europe/Berlin", 0), "13:00:00.000 UTC+1");
  assert.equal(shown("Europe/Berlin", 6), "14:00:00.000 UTC+2");
  assert.equal(shown("America/St_Johns", 0), "08:30:00.000 UTC-3:30");
});

test("startLabel is relative for recent times and absolute otherwise", () => {
  const at = new Date(2026, 5, 15, 12, 0, 0).getTime();
  const ns = (ms) => BigInt(ms) * 1_000_000n;
  assert.equal(startLabel(ns(at - 120_000), at), "2 min ago");
  assert.equal(startLabel(ns(at - 7_200_000), at), `10:00:00 ${timeZone(at)}`);
  assert.equal(startLabel(ns(at - 86_400_000), at), `2026-06-14 12:00 ${timeZone(at)}`);
});

test("query history is deduplicated and bounded", (t) => {
  const stored = new Map();
  globalThis.localStorage = {
    getItem: (key) => stored.get(key) ?? null,
    setItem: (key, value) => stored.set(key, value),
  };
  t.after(() => delete globalThis.localStorage);
  for (const query of ["{ .a }", "{ .b }", "{ .a }"]) remember(query);
  assert.deepEqual(recentSearches(), ["{ .a }", "{ .b }"]);
  for (let number = 0; number < 30; number += 1) remember(`{ .n = ${number} }`);
  assert.equal(recentSearches().length, 12);
  for (const key of stored.keys()) stored.set(key, "what others wrote");
  assert.deepEqual(recentSearches(), []);
});

test("scatter plot scales map points to pixels and back", () => {
  const points = [
    { atMs: NOW, durationNs: 1e6 },
    { atMs: NOW + 60_000, durationNs: 1e9 },
  ];
  const axes = axesOf(points, 600, 200);
  for (const point of points) {
    const back = pointAtPixel(axes, ...pixelOf(axes, point));
    assert.ok(
      Math.abs(back.atMs - point.atMs) < 1 &&
        Math.abs(back.durationNs / point.durationNs - 1) < 1e-9,
    );
  }
  assert.deepEqual(durationTicks(axes), [1e6, 1e7, 1e8, 1e9]);
  assert.deepEqual(
    timeTicks(axes, 0).map(({ label }) => label),
    ["00:00:00", "00:00:10", "00:00:20", "00:00:30", "00:00:40", "00:00:50", "00:01:00"],
  );
  const pixels = points.map((point) => pixelOf(axes, point));
  assert.equal(nearest(pixels, pixels[1][0] - 3, pixels[1][1], 10), 1);
  assert.equal(nearest(pixels, 300, 100, 10), -1);
});

test("axesOf handles a single point and zero durations", () => {
  for (const points of [
    [{ atMs: NOW, durationNs: 0 }],
    [
      { atMs: NOW, durationNs: 5 },
      { atMs: NOW, durationNs: -1 },
    ],
  ]) {
    const axes = axesOf(points, 300, 100);
    assert.ok(pixelOf(axes, points[0]).every(Number.isFinite));
    assert.ok(durationTicks(axes).length > 0);
  }
});

test("the query of a figure has labels, and its other conditions have fields", () => {
  const environment = ofEnvironment("prod");
  const texts = (query) => labelsOf(readConditions(query)).labels.map(({ text }) => text("orders"));
  const failed = `{ ${environment} && work:kind = request && work:outcome = failed && .a = 1 }`;

  assert.deepEqual(texts(failed), ["Failed requests of orders", "Environment prod"]);
  assert.deepEqual(labelsOf(readConditions(failed)).rest, [
    { field: ".a", operator: "=", value: "1" },
  ]);
  assert.equal(writeConditions(readConditions(failed)), failed);
  assert.deepEqual(
    texts('{ (work:kind = request || work:kind = healthCheck) && work:name = "GET /a" }'),
    ["Requests of orders: GET /a"],
  );
  assert.deepEqual(texts('{ trace:id =~ ".*(00ab|00cd)" && (.a = 1 || .b = 2) }'), [
    "2 listed traces",
    ".a = 1 || .b = 2",
  ]);
  assert.deepEqual(texts("{ work:outcome != failed }"), []);
  assert.equal(readConditions("{ (.a = 1 }"), null);
});

test("attributes may be inside a request, but negations and its resource are its own", () => {
  const own = 'work:outcome = failed && .a != 1 && .b = nil && resource.c = "d"';
  const inside = (wanted) => `({ ${own} && ${wanted} } || ({ ${wanted} } << { ${own} }))`;
  const draft = readDraft(`{ ${own} && .n > 1 && .n < 5 && contains("x") }`);
  const query = writeDraft(draft);

  assert.equal(query, `${inside(".n > 1 && .n < 5")} && ${inside('contains("x")')}`);
  assert.deepEqual(readDraft(query), draft);
  assert.equal(readDraft(query.replace("failed", "rejected")), null);
  assert.equal(writeDraft(readDraft('{ name = "a" && .n > 1 }')), '{ name = "a" && .n > 1 }');
});

const WEB = 'resource.service.name = "web"';
const API = 'resource.service.name = "api"';

test("the query of an edge has a label, and further conditions select among its calls", () => {
  const all = `{ ${WEB} && ${ofEnvironment("prod")} && kind != producer } > { ${API} }`;
  const failed =
    `({ ${WEB} } > { ${API} && work:outcome = failed }) || ` +
    `({ ${API} && work:outcome = succeeded } < { ${WEB} && span:outcome = failed })`;

  assert.deepEqual(readDraft(all), {
    calls: { query: all, text: "Calls from web to api in prod" },
    conditions: [],
  });
  assert.equal(writeDraft(readDraft(all)), all);
  const narrowed = readDraft(`${failed} | { duration >= 5ms } | { .a = "|" }`);
  assert.equal(narrowed.calls.text, "Failed calls from web to api");
  assert.equal(writeDraft(narrowed), `${failed} | { duration >= 5ms && .a = "|" }`);
  assert.equal(writeDraft({ ...narrowed, calls: null }), '{ duration >= 5ms && .a = "|" }');
});

test("other structural queries do not get the label of an edge", () => {
  const calls = `{ ${WEB} } > { ${API} }`;
  for (const query of [
    `{ ${WEB} } >> { ${API} }`,
    `{ ${WEB} } > { ${API} && name = "a" }`,
    `{ ${WEB} } > { }`,
    `(${calls}) || ({ resource.service.name = "db" })`,
    `${calls} | count() > 2`,
    `${calls} |`,
    `${calls} > {`,
    `${calls} // note`,
  ])
    assert.equal(readDraft(query), null, query);
});
