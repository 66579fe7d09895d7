// @ts-check
// Commands that send a first trace to this stack. Pure.

/** @import { About } from "../../responses.js" */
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

const DEFAULT_OTLP_URL = "http://127.0.0.1:4318";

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
 * @typedef {{title: string, text: string, hint: string}} Snippet
 * @typedef {Snippet & {examples?: Snippet[]}} Step
 * @typedef {[name: string, value: string]} Variable
 * @typedef {Pick<About, "otlpHttp" | "otlpGrpc" | "ports">} Listeners
 */

/**
 * Return the ways to send a first trace, and what their placeholders stand for.
 *
 * @param {Listeners} about
 * @param {string} origin The origin of the web UI.
 * @param {boolean} [isWindows] Whether to write for PowerShell instead of a POSIX shell.
 * @returns {{notes: string[], steps: Step[]}}
 */
export function firstSteps({ otlpHttp, otlpGrpc, ports }, origin, isWindows = false) {
  const { hostname } = new URL(origin);
  const grpc = otlpGrpc && withScheme(externalGrpcEndpoint(otlpGrpc, hostname));
  const endpoint = otlpHttp ? externalUrl(otlpHttp, hostname) : grpc;
  const number = Number((otlpHttp || otlpGrpc).split(":").at(-1));
  const { variables, notes } = credentials(ports.find((port) => port.number === number));
  /** @type {(more: Variable[], ...commands: string[]) => string} */
  const script = (more, ...commands) =>
    [...more, ...variables]
      .map(([name, value]) =>
        isWindows ? `$env:${name} = "${value}"` : `export ${name}=${quoted(value)}`,
      )
      .concat(commands)
      .join("\n");
  /** @type {Variable[]} */
  const required = [
    ["OTEL_EXPORTER_OTLP_ENDPOINT", endpoint],
    ["OTEL_SERVICE_NAME", "my-service"],
  ];
  const start = "Then start your application with its OpenTelemetry SDK or agent.";
  if (!otlpHttp) {
    const text = script([...required, ["OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"]]);
    return { notes, steps: [{ title: "Send OTLP over gRPC", text, hint: start }] };
  }
  const isDefault =
    origin.replace("localhost", "127.0.0.1") + PREFIX === DEFAULT_UI_URL &&
    endpoint === DEFAULT_OTLP_URL;
  // Looking up the receiver would need a read token too.
  const canLookUp = ports.every((port) => port.protection === "none" && !port.encrypted);
  const options = [
    isDefault ? "" : ` --url ${quoted(origin + PREFIX)}`,
    isDefault || canLookUp ? "" : ` --endpoint ${quoted(endpoint)}`,
  ].join("");
  const steps = [
    {
      title: "Load the example",
      text: script([], `zerostate trace import --example${options}`),
      hint: "A recording of a small shop, with a slow release and other faults to explore.",
    },
    {
      title: "Run a Python program",
      text: script([], `zerostate run${options} script.py`),
      hint: "Replace `script.py` with your script or command, such as `flask run`. It needs no changes.",
    },
    {
      title: "Set two variables in another language",
      text: script(required),
      hint: start + (grpc && ` If that exports over gRPC, use \`${grpc}\` as the endpoint.`),
      examples: languageExamples((...commands) => script(required, ...commands), isWindows),
    },
  ];
  return { notes, steps };
}

/** @param {string} endpoint Without a scheme, some gRPC exporters would use TLS. */
function withScheme(endpoint) {
  return endpoint.includes("://") ? endpoint : `http://${endpoint}`;
}

/** @param {string} word The brackets of an IPv6 address are a pattern in some shells. */
function quoted(word) {
  return word.includes("[") ? `"${word}"` : word;
}

/**
 * Return the variables that a receiver requires, and the explanations of their placeholders.
 *
 * @param {About["ports"][number] | undefined} port
 */
function credentials(port) {
  /** @type {Variable[]} */
  const variables = [];
  const notes = [];
  if (port?.protection === "token" || port?.protection === "bearertokenauth") {
    variables.push(["OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20TOKEN"]);
    notes.push(
      port.protection === "token"
        ? "Replace `TOKEN` with the output of `zerostate token add NAME --write`, run on the stack's host with its `--data` option."
        : "Replace `TOKEN` with a token of the receiver's `bearertokenauth` extension.",
    );
  } else if (port?.protection === "basicauth") {
    variables.push(["OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20CREDENTIALS"]);
    notes.push("Replace `CREDENTIALS` with `USER:PASSWORD` in Base64.");
  } else if (port?.protection === "certificate") {
    variables.push(
      ["OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "CERT_FILE"],
      ["OTEL_EXPORTER_OTLP_CLIENT_KEY", "KEY_FILE"],
    );
    notes.push("Replace `CERT_FILE` and `KEY_FILE` with the paths of your client certificate.");
  }
  if (port?.encrypted) {
    variables.push(["OTEL_EXPORTER_OTLP_CERTIFICATE", "CA_FILE"]);
    notes.push(
      "Replace `CA_FILE` with the path of the CA certificate that signed the stack's. Omit that line if your system trusts it.",
    );
  }
  return { variables, notes };
}

/**
 * @param {(...commands: string[]) => string} withVariables
 * @param {boolean} isWindows
 * @returns {Snippet[]}
 */
function languageExamples(withVariables, isWindows) {
  const goProject = isWindows
    ? ["mkdir hello; cd hello; go mod init hello", "Set-Content main.go @'", GO_PROGRAM, "'@"]
    : ["mkdir hello && cd hello && go mod init hello", "cat > main.go <<'EOF'", GO_PROGRAM, "EOF"];
  return [
    {
      title: "Node.js",
      text: withVariables(
        "npm install @opentelemetry/api @opentelemetry/auto-instrumentations-node",
        "node --require @opentelemetry/auto-instrumentations-node/register app.js",
      ),
      hint: "",
    },
    {
      title: "Java",
      text: withVariables(
        // PowerShell splits an unquoted option at a dot.
        `mvn -q dependency:copy "-DoutputDirectory=." "-Dmdep.stripVersion" ${isWindows ? "`" : "\\"}`,
        '  "-Dartifact=io.opentelemetry.javaagent:opentelemetry-javaagent:RELEASE"',
        'java "-javaagent:opentelemetry-javaagent.jar" -jar app.jar',
      ),
      hint: "Without Maven, download the agent from the releases of opentelemetry-java-instrumentation.",
    },
    { title: "Go", text: withVariables(...goProject, "go mod tidy", "go run ."), hint: "" },
  ];
}
