// The conformance application for net/http, Gin and gRPC. Its argument selects the server.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"

	"go.opentelemetry.io/contrib/bridges/otelslog"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	sdklog "go.opentelemetry.io/otel/sdk/log"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// Go instruments each library separately, so each setup says which ones it covers.
var (
	traceClients  = flag.Bool("clients", false, "trace database/sql and the HTTP client")
	traceConsumer = flag.Bool("consumer", false, "start a span for each message")
	recordErrors  = flag.Bool("errors", false, "record handled errors on the span")
	exportLogs    = flag.Bool("logs", false, "export log/slog records")
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	flag.Parse()
	ctx := context.Background()
	traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(must(otlptracehttp.New(ctx))))
	defer traces.Shutdown(ctx)
	otel.SetTracerProvider(traces)
	otel.SetTextMapPropagator(propagation.TraceContext{})
	if *exportLogs {
		processor := sdklog.NewBatchProcessor(must(otlploghttp.New(ctx)))
		logs := sdklog.NewLoggerProvider(sdklog.WithProcessor(processor))
		defer logs.Shutdown(ctx)
		slog.SetDefault(otelslog.NewLogger("shop", otelslog.WithLoggerProvider(logs)))
	}

	servers := map[string]func(*Shop, net.Listener) error{"http": serveHTTP, "gin": serveGin, "grpc": serveGRPC}
	shop := openShop()
	listener := must(net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT")))
	go shop.consume()
	go func() { log.Fatal(servers[flag.Arg(0)](shop, listener)) }()

	running, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	<-running.Done()
}
