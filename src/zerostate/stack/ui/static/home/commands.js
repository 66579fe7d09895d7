// @ts-check
// Commands that send a trace to this stack. Pure.

/**
 * The address of the receiver as the reader's machine reaches it: a stack that listens for
 * other machines does not know by which name they call it.
 *
 * @param {string} address As the stack says it: "http://127.0.0.1:4318".
 * @param {string} hostname Where the reader found this page.
 */
export function reachedAs(address, hostname) {
  if (["127.0.0.1", "localhost", "[::1]"].includes(hostname)) return address;
  const url = new URL(address);
  url.hostname = hostname;
  return url.origin;
}

/**
 * The same for OTLP over gRPC, whose address has a scheme only if it is encrypted.
 *
 * @param {string} address
 * @param {string} hostname
 */
export function grpcReachedAs(address, hostname) {
  if (address.includes("://")) return reachedAs(address, hostname);
  return new URL(reachedAs(`http://${address}`, hostname)).host;
}

/** Where commands look for a stack by themselves. */
const USUAL_PAGE = "http://127.0.0.1:16686";

/**
 * @param {string} origin Of this page.
 * @returns {string} What finds out why spans do not arrive here.
 */
export function doctor(origin) {
  return `zerostate doctor${origin === USUAL_PAGE ? "" : ` --url ${origin}`}`;
}

/**
 * @param {string} address Of the receiver, without a path.
 * @param {number} nowMs When the example's span began.
 * @param {boolean} [needsToken]
 * @returns {{title: string, text: string, hint: string}[]}
 */
export function commands(address, nowMs, needsToken = false) {
  const startNs = `${nowMs}000000`;
  const span = {
    traceId: hex(16),
    spanId: hex(8),
    name: "hello",
    kind: 1,
    startTimeUnixNano: startNs,
    endTimeUnixNano: `${nowMs + 120}000000`,
  };
  const resource = { attributes: [{ key: "service.name", value: { stringValue: "shell" } }] };
  const body = JSON.stringify({ resourceSpans: [{ resource, scopeSpans: [{ spans: [span] }] }] });
  const tokenHint = needsToken ? "Create TOKEN by running `zerostate token add NAME --write` on the server. " : "";
  const shown = needsToken ? " -H 'Authorization: Bearer TOKEN'" : "";
  return [
    {
      title: "curl",
      text: `curl${shown} -H 'Content-Type: application/json' ${address}/v1/traces \\\n  -d '${body}'`,
      hint: tokenHint,
    },
    {
      title: "OpenTelemetry SDK (any language)",
      text: [
        "export OTEL_SERVICE_NAME=my-service",
        `export OTEL_EXPORTER_OTLP_ENDPOINT=${address}`,
        "export OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf",
        ...(needsToken ? ['export OTEL_EXPORTER_OTLP_HEADERS="Authorization=Bearer%20TOKEN"'] : []),
      ].join("\n"),
      hint: tokenHint + "Then start your application. Spans are exported within 5 seconds of ending.",
    },
    {
      title: "Python",
      text: [
        "from zerostate import TelemetryConfig, init_tracer",
        "",
        ...(needsToken
          ? [
              "config = TelemetryConfig(",
              '    service_name="my-service",',
              `    otlp_endpoint="${address}",`,
              '    headers={"authorization": "Bearer TOKEN"},',
              ")",
            ]
          : [`config = TelemetryConfig(service_name="my-service", otlp_endpoint="${address}")`]),
        "with init_tracer(config) as telemetry:",
        '    with telemetry.get_tracer("my-service").start_as_current_span("hello"):',
        '        print("Hello, trace!")',
      ].join("\n"),
      hint: tokenHint,
    },
  ];
}

/** @param {number} bytes */
function hex(bytes) {
  const random = crypto.getRandomValues(new Uint8Array(bytes));
  return Array.from(random, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
