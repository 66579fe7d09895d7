package main

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
)

func serveHTTP(shop *Shop, listener net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle("GET /items/{id}", httpHandler(shop.item, http.StatusOK))
	mux.Handle("GET /orders", httpHandler(shop.orders, http.StatusOK))
	mux.Handle("GET /health", httpHandler(shop.health, http.StatusOK))
	mux.Handle("POST /pay", httpHandler(shop.pay, http.StatusOK))
	mux.Handle("GET /report", httpHandler(shop.report, http.StatusOK))
	mux.Handle("GET /rates", httpHandler(shop.rates, http.StatusOK))
	mux.Handle("GET /slow", httpHandler(shop.slow, http.StatusOK))
	mux.Handle("POST /emails", httpHandler(shop.sendEmail, http.StatusAccepted))
	return http.Serve(listener, otelhttp.NewHandler(mux, "/"))
}

func httpHandler(act action, success int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if *recordErrors {
			defer recordPanic(r.Context())
		}
		number, _ := strconv.Atoi(cmp.Or(r.PathValue("id"), r.FormValue("order"), r.FormValue("number")))
		body, err := act(r.Context(), number)
		if err != nil {
			logError(r.Context(), err)
			http.Error(w, err.Error(), httpStatus(err))
			return
		}
		w.WriteHeader(success)
		io.WriteString(w, body)
	}
}

func httpStatus(err error) int {
	switch {
	case errors.Is(err, errReportStore):
		return http.StatusServiceUnavailable
	case os.IsTimeout(err):
		return http.StatusGatewayTimeout
	default:
		return http.StatusInternalServerError
	}
}
