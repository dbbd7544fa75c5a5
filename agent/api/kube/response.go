package kube

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/skein-dev/skein/agent/api/backend"
)

// Limits on the warnings of one response. Proxies and some clients reject large headers.
const (
	maxWarnings    = 32
	maxWarningSize = 1024 // bytes
)

// A response wraps the ResponseWriter of one request. It audits the request, sends warnings,
// and discards the error for a missing leader so that the request can be repeated.
type response struct {
	http.ResponseWriter
	ctx     context.Context
	backend *backend.Server
	route   *Route

	audited   bool
	code      int // 0 until the header is written
	discarded bool

	// The registry sets the following fields from another goroutine, which outlives the request
	// after a timeout.
	noLeader atomic.Bool
	caughtUp atomic.Bool // the local state has all writes that preceded the request
	mu       sync.Mutex
	warnings []string
	name     string // of a created object
}

type responseKey struct{}

func withResponse(ctx context.Context, r *response) context.Context {
	return context.WithValue(ctx, responseKey{}, r)
}

func responseFrom(ctx context.Context) *response {
	r, _ := ctx.Value(responseKey{}).(*response)
	return r
}

func (r *response) setName(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.name = name
}

// audit records the request once. Streams are recorded when they start.
func (r *response) audit(code int) {
	if r.audited || r.discarded || !r.route.info.IsResourceRequest {
		return
	}
	r.audited = true
	a := r.route.attributes()
	r.mu.Lock()
	a.Name = cmp.Or(a.Name, r.name)
	r.mu.Unlock()
	r.backend.Audit(r.ctx, a, code)
}

// AddWarning implements warning.Recorder.
func (r *response) AddWarning(_, text string) {
	text, _ = r.backend.RedactError(r.ctx, text, "")
	text = strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return ' '
		}
		return c
	}, strings.ToValidUTF8(text[:min(len(text), maxWarningSize)], ""))
	header, err := utilnet.NewWarningHeader(299, "-", text)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && len(r.warnings) < maxWarnings && !slices.Contains(r.warnings, header) {
		r.warnings = append(r.warnings, header)
	}
}

func (r *response) WriteHeader(code int) {
	if r.code != 0 {
		return
	}
	r.code = code
	r.discarded = code == http.StatusServiceUnavailable && r.noLeader.Load()
	if r.discarded {
		r.Header().Del("Content-Type")
		r.Header().Del("Retry-After")
		return
	}
	r.audit(code)
	r.mu.Lock()
	for _, w := range r.warnings {
		r.Header().Add("Warning", w)
	}
	r.mu.Unlock()
	if r.Header().Get("Cache-Control") == "" {
		r.Header().Set("Cache-Control", "no-cache, private")
	}
	r.ResponseWriter.WriteHeader(code)
}

func (r *response) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if r.discarded {
		return len(p), nil
	}
	return r.ResponseWriter.Write(p)
}

func (r *response) Flush() {
	r.WriteHeader(http.StatusOK)
	if !r.discarded {
		_ = http.NewResponseController(r.ResponseWriter).Flush() // the next Write reports the error
	}
}

// Hijack takes over the connection. The connection is closed when the request is canceled, for
// example because its token was revoked.
func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffer, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	r.code = http.StatusSwitchingProtocols
	r.audit(r.code)
	context.AfterFunc(r.ctx, func() { _ = conn.Close() }) // the handler may have closed it
	if r.route.Class == Watch {
		buffer.Writer.Reset(timedWriter{conn})
	}
	return conn, buffer, nil
}

// timedWriter fails a write that the client leaves unread for a minute.
type timedWriter struct{ conn net.Conn }

func (w timedWriter) Write(p []byte) (int, error) {
	if err := w.conn.SetWriteDeadline(time.Now().Add(time.Minute)); err != nil {
		return 0, err
	}
	return w.conn.Write(p)
}

func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client may have disconnected
}
