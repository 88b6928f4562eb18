// Command http-echo is an HTTP server for tests in pods. It can also fetch a URL from
// inside a pod: `http-echo get URL`, or `http-echo time URL` for the latency.
// `http-echo watch URL` and `http-echo connect SERVICE...` log failures, and
// `http-echo spin` keeps all CPUs busy.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

const (
	address = ":8080"
	// Longer than the DNS timeout, so that DNS errors are reported.
	fetchTimeout = 15 * time.Second
	// Limits memory.
	fetchLimit = 1 << 20
)

func main() {
	log.SetOutput(os.Stdout)
	log.SetFlags(log.LstdFlags | log.Lmicroseconds | log.LUTC)
	switch args := os.Args[1:]; {
	case len(args) == 0:
		if err := serve(); err != nil {
			log.Fatal(err)
		}
	case len(args) == 2 && args[0] == "get":
		status, body, err := fetch(context.Background(), args[1])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d\n%s", status, body)
		if status >= 400 {
			os.Exit(1)
		}
	case len(args) == 2 && args[0] == "time":
		fmt.Printf("new connections %v, a kept one %v\n", latency(args[1], false), latency(args[1], true))
	case len(args) == 2 && args[0] == "watch":
		watch(args[1])
	case len(args) > 1 && args[0] == "connect":
		connect(args[1:])
	case len(args) == 1 && args[0] == "spin":
		spin()
	default:
		fmt.Fprintln(os.Stderr, "usage: http-echo [get URL | time URL | watch URL | connect SERVICE... | spin]")
		os.Exit(2)
	}
}

// serve answers requests until SIGTERM.
func serve() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", hello)
	mux.HandleFunc("GET /fetch", fetchFor)
	server := &http.Server{Handler: logged(mux), ReadHeaderTimeout: 5 * time.Second}
	finished := make(chan error, 1)
	context.AfterFunc(ctx, func() {
		grace, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		finished <- server.Shutdown(grace)
	})
	log.Printf("listening on %s", listener.Addr())
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	err = <-finished
	log.Print("stopped")
	return err
}

func hello(w http.ResponseWriter, _ *http.Request) {
	name, err := os.Hostname()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, "%s slipway ok\n", name)
}

func fetchFor(w http.ResponseWriter, r *http.Request) {
	status, body, err := fetch(r.Context(), r.FormValue("url"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	fmt.Fprintf(w, "%d\n%s", status, body)
}

func fetch(ctx context.Context, url string) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, fetchLimit))
	return response.StatusCode, body, err
}

// latency returns the median time of a request.
func latency(url string, keep bool) time.Duration {
	times := make([]time.Duration, 301)
	for i := range times {
		if !keep {
			http.DefaultClient.CloseIdleConnections()
		}
		start := time.Now()
		if _, _, err := fetch(context.Background(), url); err != nil {
			log.Fatal(err)
		}
		times[i] = time.Since(start)
	}
	slices.Sort(times)
	return times[len(times)/2].Round(10 * time.Microsecond)
}

// logged writes a log line per request.
func logged(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen := &statusRecorder{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(seen, r)
		log.Printf("%s %s %s %d", r.RemoteAddr, r.Method, r.RequestURI, seen.status)
	})
}

type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (s *statusRecorder) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}
