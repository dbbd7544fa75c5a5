package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log"
	"maps"
	"net"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// versionFile holds the version of the demo image. The version is not compiled in, so all demo
// images share the layer with the program, and that layer is transferred and unpacked only once.
const versionFile = "/etc/demo/version"

// badVersion is the version that never becomes ready, and whose migration deletes the orders.
const badVersion = "bad"

// readVersion returns the image's version, or "dev" outside an image.
func readVersion(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return "dev"
	}
	return strings.TrimSpace(string(data))
}

// role is the behavior that a server adds to the common endpoints.
type role struct {
	name   string
	routes map[string]http.HandlerFunc // by pattern; these override the common routes
}

// serveAs runs the server for the given command.
func serveAs(ctx context.Context, command string, args []string, l *log.Logger) error {
	r := &role{name: "demo"}
	var err error
	switch command {
	case "shop":
		r, err = newShop(args)
	case "orders":
		r, err = newOrders(args, readVersion(versionFile))
	case "lines":
		r, err = newLines(args)
	}
	if err != nil {
		return err
	}
	return serve(ctx, l, r)
}

// server handles the requests of one demo instance.
type server struct {
	role    *role
	version string
	log     *log.Logger
	exit    func(code int)
	served  atomic.Int64

	mu        sync.Mutex
	failUntil time.Time // responds with 500 until this time
}

// serverInfo is the response to GET /. Unknown values are empty.
type serverInfo struct {
	Version string `json:"version"`
	Pod     string `json:"pod"`
	Node    string `json:"node"`
	Address string `json:"address"` // local address of the request
	Served  int64  `json:"served"`  // number of earlier requests
}

// shutdownTimeout is how long requests in flight may take after SIGTERM. It is a little less than a
// Pod's default grace period of 30s.
const shutdownTimeout = 25 * time.Second

func serve(ctx context.Context, l *log.Logger, r *role) error {
	s := &server{role: r, version: readVersion(versionFile), log: l, exit: os.Exit}
	listener, err := net.Listen("tcp", ":"+cmp.Or(os.Getenv("PORT"), "8080"))
	if err != nil {
		return err
	}
	l.Printf("demo %s listening on %s", s.version, listener.Addr())
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	web := &http.Server{Handler: s.handler(), ReadHeaderTimeout: 10 * time.Second, ErrorLog: l}
	done := make(chan error, 1)
	go func() {
		<-ctx.Done()
		l.Printf("demo %s shutting down", s.version)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		done <- web.Shutdown(ctx)
	}()
	if err := web.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-done
}

func (s *server) handler() http.Handler {
	routes := map[string]http.HandlerFunc{
		"GET /{$}": s.root, "GET /healthz": s.healthz, "GET /burn": s.burn, "GET /fail": s.fail, "GET /exit": s.quit,
		"GET /ws": echoWebSocket,
	}
	maps.Copy(routes, s.role.routes)
	mux := http.NewServeMux()
	for pattern, handle := range routes {
		mux.HandleFunc(pattern, handle)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rec := &recorder{ResponseWriter: w, status: http.StatusOK}
		w.Header().Set("Server", s.role.name+"/"+s.version)
		mux.ServeHTTP(rec, r)
		s.log.Printf("%s %s %d", r.Method, r.URL.RequestURI(), rec.status)
	})
}

// recorder captures the response status for the log.
type recorder struct {
	http.ResponseWriter
	status int
}

func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

func (s *server) failing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.failUntil)
}

func (s *server) root(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if s.failing() {
		w.WriteHeader(http.StatusInternalServerError)
	}
	a := serverInfo{
		Version: s.version,
		Pod:     podName(),
		Node:    os.Getenv("NODE_NAME"),
		Served:  s.served.Add(1) - 1,
	}
	if addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		a.Address = addr.String()
	}
	_ = json.NewEncoder(w).Encode(a) // the client may have disconnected
}

func podName() string {
	host, _ := os.Hostname() // an empty name is acceptable
	return cmp.Or(os.Getenv("POD_NAME"), os.Getenv("HOSTNAME"), host)
}

func (s *server) healthz(w http.ResponseWriter, _ *http.Request) {
	if s.version == badVersion || s.failing() {
		http.Error(w, "unhealthy", http.StatusInternalServerError)
		return
	}
	_, _ = w.Write([]byte("ok\n"))
}

// burn keeps one core busy for the given number of milliseconds.
func (s *server) burn(w http.ResponseWriter, r *http.Request) {
	ms, ok := intParam(w, r, "ms", 60_000)
	if !ok {
		return
	}
	x := uint64(1)
	for end := time.Now().Add(time.Duration(ms) * time.Millisecond); time.Now().Before(end) && r.Context().Err() == nil; {
		for range 10_000 {
			x = x*6364136223846793005 + 1
		}
	}
	runtime.KeepAlive(x)
	_, _ = w.Write([]byte("burnt\n"))
}

// fail makes this instance fail requests and health checks for the given number of seconds.
func (s *server) fail(w http.ResponseWriter, r *http.Request) {
	n, ok := intParam(w, r, "for", 86_400)
	if !ok {
		return
	}
	s.mu.Lock()
	s.failUntil = time.Now().Add(time.Duration(n) * time.Second)
	s.mu.Unlock()
	http.Error(w, "failing for "+strconv.Itoa(n)+" s", http.StatusInternalServerError)
}

// quit sends a response and then exits with the given code.
func (s *server) quit(w http.ResponseWriter, r *http.Request) {
	code, ok := intParam(w, r, "code", 255)
	if !ok {
		return
	}
	w.Header().Set("Content-Length", "4") // so that the response is complete before the exit
	_, _ = w.Write([]byte("bye\n"))
	_ = http.NewResponseController(w).Flush()
	s.log.Printf("exiting with code %d as requested", code)
	s.exit(code)
}

// intParam returns a query parameter between 0 and limit, or responds with 400.
func intParam(w http.ResponseWriter, r *http.Request, name string, limit int) (int, bool) {
	n, err := strconv.Atoi(cmp.Or(r.URL.Query().Get(name), "0"))
	if err != nil || n < 0 || n > limit {
		http.Error(w, name+" must be a number from 0 to "+strconv.Itoa(limit), http.StatusBadRequest)
		return 0, false
	}
	return n, true
}

// Unwrap lets http.ResponseController reach the underlying Flush.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
