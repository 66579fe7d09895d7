//! The export of `tracing` spans and, in the remedied setup, of log records.

use opentelemetry::trace::TracerProvider;
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_otlp::{LogExporter, SpanExporter};
use opentelemetry_sdk::{logs::SdkLoggerProvider, trace::SdkTracerProvider};
use tracing_subscriber::{EnvFilter, prelude::*};

pub fn is_remedied() -> bool {
    std::env::var_os("REMEDIED").is_some()
}

/// Installs the subscriber, and returns a function that flushes it.
pub fn install() -> impl FnOnce() {
    let exporter = SpanExporter::builder().with_http().build().unwrap();
    let traces = SdkTracerProvider::builder().with_batch_exporter(exporter).build();
    let logs = is_remedied().then(|| {
        let exporter = LogExporter::builder().with_http().build().unwrap();
        SdkLoggerProvider::builder().with_batch_exporter(exporter).build()
    });
    tracing_subscriber::registry()
        .with(EnvFilter::from_default_env())
        .with(tracing_subscriber::fmt::layer())
        .with(tracing_opentelemetry::layer().with_tracer(traces.tracer("shop")))
        .with(logs.as_ref().map(OpenTelemetryTracingBridge::new))
        .init();
    move || {
        traces.shutdown().unwrap();
        if let Some(logs) = logs {
            logs.shutdown().unwrap();
        }
    }
}
