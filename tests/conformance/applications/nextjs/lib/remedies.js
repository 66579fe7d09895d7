import { OTLPLogExporter } from "@opentelemetry/exporter-logs-otlp-proto";
import { AmqplibInstrumentation } from "@opentelemetry/instrumentation-amqplib";
import { PgInstrumentation } from "@opentelemetry/instrumentation-pg";
import { PinoInstrumentation } from "@opentelemetry/instrumentation-pino";
import { BatchLogRecordProcessor } from "@opentelemetry/sdk-logs";

export const options = {
  instrumentations: [
    "auto",
    new AmqplibInstrumentation(),
    new PgInstrumentation(),
    new PinoInstrumentation(),
  ],
  logRecordProcessors: [new BatchLogRecordProcessor({ exporter: new OTLPLogExporter() })],
};
