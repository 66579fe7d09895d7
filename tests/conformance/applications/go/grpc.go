package main

import (
	"context"
	"errors"
	"net"
	"os"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// The service uses only well-known message types, so that it needs no generated code.
func serveGRPC(shop *Shop, listener net.Listener) error {
	server := grpc.NewServer(grpc.StatsHandler(otelgrpc.NewServerHandler()))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "shop.Shop",
		Methods: []grpc.MethodDesc{
			{MethodName: "GetItem", Handler: grpcHandler(shop.item)},
			{MethodName: "ListOrders", Handler: grpcHandler(shop.orders)},
			{MethodName: "Pay", Handler: grpcHandler(shop.pay)},
			{MethodName: "GetReport", Handler: grpcHandler(shop.report)},
			{MethodName: "GetRates", Handler: grpcHandler(shop.rates)},
			{MethodName: "Slow", Handler: grpcHandler(shop.slow)},
			{MethodName: "SendEmail", Handler: grpcHandler(shop.sendEmail)},
		},
	}, nil)
	return server.Serve(listener)
}

func grpcHandler(act action) grpc.MethodHandler {
	return func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (_ any, err error) {
		// Unlike the HTTP servers, gRPC lets a panic end the process.
		defer func() {
			if cause := recover(); cause != nil {
				err = status.Errorf(codes.Internal, "%v", cause)
			}
		}()
		var number wrapperspb.Int64Value
		if err := decode(&number); err != nil {
			return nil, err
		}
		body, err := act(ctx, int(number.Value))
		if err != nil {
			logError(ctx, err)
			return nil, status.Error(grpcCode(err), err.Error())
		}
		return wrapperspb.String(body), nil
	}
}

func grpcCode(err error) codes.Code {
	switch {
	case errors.Is(err, errReportStore):
		return codes.Unavailable
	case errors.Is(err, context.Canceled):
		return codes.Canceled
	case os.IsTimeout(err):
		return codes.DeadlineExceeded
	default:
		return codes.Internal
	}
}
