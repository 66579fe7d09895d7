package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/XSAM/otelsql"
	_ "github.com/lib/pq"
	amqp "github.com/rabbitmq/amqp091-go"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

var errReportStore = errors.New("report store is unavailable")

// Shop has the behaviour that the three servers share.
type Shop struct {
	database *sql.DB
	client   *http.Client
	channel  *amqp.Channel
}

// An action handles one request. Its number is the request's only parameter, or 0.
type action func(ctx context.Context, number int) (string, error)

func openShop() *Shop {
	const source = "sslmode=disable connect_timeout=2"
	shop := &Shop{
		client:  &http.Client{Timeout: time.Second},
		channel: must(must(amqp.Dial(os.Getenv("AMQP_URL"))).Channel()),
	}
	if *traceClients {
		peer := []attribute.KeyValue{attribute.String("db.system.name", "postgresql")}
		if *recordErrors {
			host, port := os.Getenv("PGHOST"), must(strconv.Atoi(os.Getenv("PGPORT")))
			peer = append(peer, attribute.String("server.address", host), attribute.Int("server.port", port))
		}
		shop.database = must(otelsql.Open("postgres", source, otelsql.WithAttributes(peer...)))
		shop.client.Transport = otelhttp.NewTransport(http.DefaultTransport)
	} else {
		shop.database = must(sql.Open("postgres", source))
	}
	return shop
}

func (shop *Shop) item(ctx context.Context, id int) (name string, err error) {
	err = shop.database.QueryRowContext(ctx, "SELECT name FROM items WHERE id = $1", id).Scan(&name)
	return name, err
}

func (shop *Shop) orders(ctx context.Context, _ int) (string, error) {
	rows, err := shop.database.QueryContext(ctx, "SELECT id, item_id FROM orders")
	if err != nil {
		return "", err
	}
	defer rows.Close()
	var names []string
	for rows.Next() {
		var id, itemID int
		if err := rows.Scan(&id, &itemID); err != nil {
			return "", err
		}
		name, err := shop.item(ctx, itemID)
		if err != nil {
			return "", err
		}
		names = append(names, name)
	}
	return strings.Join(names, ","), rows.Err()
}

func (shop *Shop) health(context.Context, int) (string, error) {
	return "ok", nil
}

func (shop *Shop) pay(_ context.Context, order int) (string, error) {
	panic(fmt.Sprintf("card declined for order %d", order))
}

func (shop *Shop) report(context.Context, int) (string, error) {
	return "", errReportStore
}

func (shop *Shop) rates(ctx context.Context, _ int) (string, error) {
	request := must(http.NewRequestWithContext(ctx, http.MethodGet, os.Getenv("RATES_URL"), nil))
	response, err := shop.client.Do(request)
	if err != nil {
		return "", err
	}
	return response.Status, response.Body.Close()
}

func (shop *Shop) slow(ctx context.Context, _ int) (string, error) {
	select {
	case <-time.After(time.Second):
		return "done", nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (shop *Shop) sendEmail(ctx context.Context, number int) (string, error) {
	message := amqp.Publishing{Body: []byte(strconv.Itoa(number))}
	return "queued", shop.channel.PublishWithContext(ctx, "", "emails", false, false, message)
}

func (shop *Shop) consume() {
	for delivery := range must(shop.channel.Consume("emails", "", false, false, false, false, nil)) {
		deliver(context.Background(), delivery)
	}
}

func deliver(ctx context.Context, delivery amqp.Delivery) {
	if *traceConsumer {
		var span trace.Span
		ctx, span = otel.Tracer("shop").Start(ctx, "process emails", trace.WithSpanKind(trace.SpanKindConsumer))
		span.SetAttributes(
			attribute.String("messaging.system", "rabbitmq"),
			attribute.String("messaging.destination.name", "emails"),
		)
		defer span.End()
	}
	if number := must(strconv.Atoi(string(delivery.Body))); number%4 == 0 {
		logError(ctx, fmt.Errorf("mailbox %d is full", number))
		delivery.Reject(false)
		return
	}
	delivery.Ack(false)
}

func logError(ctx context.Context, err error) {
	slog.ErrorContext(ctx, err.Error())
	if *recordErrors {
		span := trace.SpanFromContext(ctx)
		span.RecordError(err, trace.WithStackTrace(true))
		span.SetStatus(codes.Error, err.Error())
	}
}

func recordPanic(ctx context.Context) {
	if value := recover(); value != nil {
		trace.SpanFromContext(ctx).RecordError(fmt.Errorf("%v", value), trace.WithStackTrace(true))
		panic(value)
	}
}
