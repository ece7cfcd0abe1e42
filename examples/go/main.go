// A net/http service that takes orders over HTTP, and forwards each order that it consumes as an invoice.
//
//	go run . -listen localhost:8080
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/sdk/trace"

	"zms"
	"zms/zmsotel"
	"zms/zmsprom"
)

type service struct{ client *zms.Client }

// bill passes its context on, which continues the order's trace. The context outlasts the start of a shutdown.
func (s service) bill(ctx context.Context, order *zms.Delivery) error {
	headers := []zms.Header{{Name: "billed-by", Value: []byte("go")}}
	_, err := s.client.Send(ctx, "invoices", zms.Message{Key: order.Key, Value: order.Value, Headers: headers})
	return err
}

func (s service) placeOrder(response http.ResponseWriter, request *http.Request) {
	order, err := io.ReadAll(http.MaxBytesReader(response, request.Body, 64<<10))
	if err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	message := zms.Message{Key: []byte(request.PathValue("customer")), Value: order}
	if _, err := s.client.Send(request.Context(), "orders", message); errors.Is(err, zms.ErrRetryable) {
		http.Error(response, zms.KindOf(err), http.StatusServiceUnavailable)
	} else if err != nil {
		http.Error(response, zms.KindOf(err), http.StatusInternalServerError)
	}
}

// serve returns once ctx has ended, or the server or the consumer has failed.
func (s service) serve(ctx context.Context, address string) error {
	routes := http.NewServeMux()
	routes.HandleFunc("POST /orders/{customer}", s.placeOrder)
	routes.Handle("GET /metrics", promhttp.Handler())
	server := &http.Server{Addr: address, Handler: routes, ReadHeaderTimeout: 10 * time.Second}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	served := make(chan error, 1)
	go func() {
		defer stop()
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			served <- err
		}
		close(served)
	}()
	consumed := s.client.Consume(ctx, "billing", s.bill, zms.ByKey())
	// The running requests still send, so they must end before the client closes.
	grace, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(consumed, server.Shutdown(grace), <-served)
}

func main() {
	address := flag.String("listen", "localhost:8080", "the address of the HTTP server")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	prometheus.MustRegister(zmsprom.Collector{})
	// A real service gives the provider an exporter.
	client, err := zms.Connect(ctx, "", zmsotel.Tracing(trace.NewTracerProvider()))
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(service{client}.serve(ctx, *address), client.Close()); err != nil {
		log.Fatal(err)
	}
}
