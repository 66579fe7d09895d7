// @ts-check
// Onboarding snippets that send a trace to this stack. Pure.

import { PREFIX } from "../base/prefix.js";

/**
 * Return the receiver URL as seen from the browser. A server that accepts remote connections does
 * not know its public hostname.
 *
 * @param {string} address The URL reported by the server: "http://127.0.0.1:4318".
 * @param {string} hostname The hostname of the web UI.
 */
export function externalUrl(address, hostname) {
  if (["127.0.0.1", "localhost", "[::1]"].includes(hostname)) return address;
  const url = new URL(address);
  url.hostname = hostname;
  return url.origin;
}

/**
 * Return the OTLP/gRPC endpoint as seen from the browser. It has a scheme only with TLS.
 *
 * @param {string} address
 * @param {string} hostname
 */
export function externalGrpcEndpoint(address, hostname) {
  if (address.includes("://")) return externalUrl(address, hostname);
  return new URL(externalUrl(`http://${address}`, hostname)).host;
}

/** The CLI's default stack URL. */
const DEFAULT_UI_URL = "http://127.0.0.1:16686";

/**
 * @param {string} origin The origin of the web UI.
 * @returns {string} The `zerostate doctor` command for this stack.
 */
export function doctorCommand(origin) {
  return `zerostate doctor${origin === DEFAULT_UI_URL ? "" : ` --url ${origin}${PREFIX}`}`;
}

/** Indented with spaces, because a pasted tab triggers completion in some shells. */
const GO_PROGRAM = `package main

import (
    "context"
    "log"

    "go.opentelemetry.io/otel"
    "go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
    "go.opentelemetry.io/otel/sdk/trace"
)

func main() {
    ctx := context.Background()
    exporter, err := otlptracehttp.New(ctx)
    if err != nil {
        log.Fatal(err)
    }
    provider := trace.NewTracerProvider(trace.WithBatcher(exporter))
    defer provider.Shutdown(ctx)
    otel.SetTracerProvider(provider)

    _, span := otel.Tracer("my-service").Start(ctx, "hello")
    span.End()
}`;

/**
 * @param {string} address The receiver URL, without a path.
 * @param {number} nowMs Start time of the example span.
 * @param {boolean} [needsToken]
 * @param {boolean} [isWindows] Whether to write for PowerShell instead of a POSIX shell.
 * @returns {{title: string, text: string, hint: string}[]}
 */
export function commands(address, nowMs, needsToken = false, isWindows = false) {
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
  const tokenHint = needsToken
    ? "Create TOKEN by running `zerostate token add NAME --write` on the server. "
    : "";
  const header = isWindows
    ? " -Headers @{Authorization='Bearer TOKEN'}"
    : " -H 'Authorization: Bearer TOKEN'";
  const authHeader = needsToken ? header : "";
  const variables = [
    ["OTEL_SERVICE_NAME", "my-service"],
    ["OTEL_EXPORTER_OTLP_ENDPOINT", address],
    ["OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"],
    ...(needsToken ? [["OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20TOKEN"]] : []),
  ].map(([name, value]) => (isWindows ? `$env:${name} = "${value}"` : `export ${name}=${value}`));
  const goProject = isWindows
    ? ["mkdir hello; cd hello; go mod init hello", "Set-Content main.go @'", GO_PROGRAM, "'@"]
    : ["mkdir hello && cd hello && go mod init hello", "cat > main.go <<'EOF'", GO_PROGRAM, "EOF"];
  return [
    {
      title: isWindows ? "PowerShell" : "curl",
      text: isWindows
        ? `Invoke-RestMethod${authHeader} -Method Post -ContentType application/json ${address}/v1/traces \`\n  -Body '${body}'`
        : `curl${authHeader} -H 'Content-Type: application/json' ${address}/v1/traces \\\n  -d '${body}'`,
      hint: tokenHint,
    },
    {
      title: "OpenTelemetry SDK (any language)",
      text: variables.join("\n"),
      hint:
        tokenHint + "Then start your application. Spans are exported within 5 seconds of ending.",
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
    {
      title: "Node.js",
      text: [
        "npm install @opentelemetry/api @opentelemetry/auto-instrumentations-node",
        ...variables,
        "node --require @opentelemetry/auto-instrumentations-node/register app.js",
      ].join("\n"),
      hint: tokenHint,
    },
    {
      title: "Java",
      text: [
        // PowerShell splits an unquoted option at a dot.
        `mvn -q dependency:copy "-DoutputDirectory=." "-Dmdep.stripVersion" ${isWindows ? "`" : "\\"}`,
        '  "-Dartifact=io.opentelemetry.javaagent:opentelemetry-javaagent:RELEASE"',
        ...variables,
        'java "-javaagent:opentelemetry-javaagent.jar" -jar app.jar',
      ].join("\n"),
      hint:
        tokenHint +
        "Without Maven, download the agent from the releases of opentelemetry-java-instrumentation.",
    },
    {
      title: "Go",
      text: [...goProject, "go mod tidy", ...variables, "go run ."].join("\n"),
      hint: tokenHint,
    },
  ];
}

/** @param {number} bytes */
function hex(bytes) {
  const random = crypto.getRandomValues(new Uint8Array(bytes));
  return Array.from(random, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
