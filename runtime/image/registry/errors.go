package registry

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
)

// Error describes a failed request to a registry.
type Error struct {
	Host   string        // registry host
	Status int           // HTTP status; 0 if there was no error response
	Reason string        // the registry's message, if any, on one line
	After  time.Duration // from Retry-After; 0 if absent
	Err    error         // underlying error, or nil

	final bool // fail the request instead of letting containerd handle the response
}

func (e *Error) Error() string {
	text := "registry " + e.Host + ": "
	if e.Status != 0 {
		text += strconv.Itoa(e.Status) + " "
	}
	text += e.Reason
	if e.Err != nil {
		if e.Reason != "" {
			text += ": "
		}
		text += e.Err.Error()
	}
	return text
}

func (e *Error) Unwrap() error { return e.Err }

// Denied reports whether the registry requires other credentials or denies access.
func (e *Error) Denied() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

// Missing reports whether the registry does not have the image. Many registries also respond this
// way for images that the client may not access.
func (e *Error) Missing() bool { return e.Status == http.StatusNotFound }

// Unreachable reports whether the failure is temporary, so that the caller may fall back to a known
// digest.
func (e *Error) Unreachable() bool {
	var forbiddenErr *forbiddenError
	return e.Status == 0 && e.Err != nil && !errors.As(e.Err, &forbiddenErr) || e.Status == http.StatusTooManyRequests ||
		e.Status == http.StatusRequestTimeout || e.Status >= http.StatusInternalServerError
}

// ShouldRetry reports whether a retry may succeed, and after what delay. It implements
// image.RetryError.
func (e *Error) ShouldRetry() (after time.Duration, ok bool) {
	return min(e.After, time.Hour), e.Unreachable()
}

// maxErrorBody is the number of bytes read from an error response, and maxReason the number of
// characters reported.
const (
	maxErrorBody = 8 << 10
	maxReason    = 300
)

// responseError returns the error in res, or nil if it is not an error response. The body remains
// readable.
func responseError(host string, req *http.Request, res *http.Response) *Error {
	if res.StatusCode < http.StatusBadRequest {
		return nil
	}
	data, _ := io.ReadAll(io.LimitReader(res.Body, maxErrorBody))
	_ = res.Body.Close()
	res.Body = io.NopCloser(bytes.NewReader(data))
	e := &Error{Host: host, Status: res.StatusCode, Reason: reason(data), After: retryAfter(res.Header.Get("Retry-After"))}
	unexplained := e.Reason == "" || req.Method == http.MethodHead // a missing tag gets only "manifest unknown"
	if e.Reason == "" {
		e.Reason = strings.ToLower(http.StatusText(res.StatusCode))
	}
	if e.Missing() && isContentRequest(req) && unexplained {
		e.Reason = "image or tag not found"
	}
	if req.URL.Host != host && !strings.HasSuffix(req.URL.Host, "."+host) {
		e.Reason += " (" + req.URL.Host + ")"
	}
	switch {
	case e.Status == http.StatusUnauthorized: // an authentication challenge
	case e.Status == http.StatusRequestedRangeNotSatisfiable: // some registries do not support ranges
	case req.Method == http.MethodPost && e.Status < http.StatusInternalServerError && e.Status != http.StatusTooManyRequests:
		// Some token servers accept only GET, which is tried next.
	default:
		e.final = true
	}
	return e
}

// isContentRequest reports whether req is for a manifest or a blob, as opposed to a token.
func isContentRequest(req *http.Request) bool {
	return strings.Contains(req.URL.Path, "/manifests/") || strings.Contains(req.URL.Path, "/blobs/")
}

// reason extracts the message from an error body in the format of the distribution specification,
// or from plain text.
func reason(data []byte) string {
	var body struct {
		Errors []struct {
			Code    string `json:"code"`
			Message string `json:"message"`
			Detail  any    `json:"detail"`
		} `json:"errors"`
		Details string `json:"details"` // used by token servers
		Message string `json:"message"`
	}
	if json.Unmarshal(data, &body) == nil {
		var texts []string
		for _, e := range body.Errors {
			text := e.Message
			if text == "" {
				text = strings.ToLower(strings.ReplaceAll(e.Code, "_", " "))
			}
			if detail, ok := e.Detail.(string); ok && detail != "" {
				text += ": " + detail
			}
			texts = append(texts, text)
		}
		if len(texts) == 0 {
			texts = append(texts, strings.TrimSpace(body.Details+" "+body.Message))
		}
		return clean(strings.Join(texts, "; "))
	}
	if bytes.IndexByte(data, '<') >= 0 {
		return "" // an HTML page
	}
	return clean(string(data))
}

// clean makes untrusted text safe to print on one line.
func clean(s string) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " ")
	if r := []rune(s); len(r) > maxReason {
		s = string(r[:maxReason]) + "…"
	}
	return s
}

// retryAfter parses a Retry-After header, in seconds or as a date, and caps it at one day.
func retryAfter(s string) time.Duration {
	var after time.Duration
	if n, err := strconv.ParseUint(s, 10, 32); err == nil {
		after = time.Duration(n) * time.Second
	} else if at, err := http.ParseTime(s); err == nil {
		after = max(0, time.Until(at))
	}
	return min(after, 24*time.Hour)
}

// errorRecorder holds the last error response of one call to a registry, so that the failure can be
// explained. The recorder is carried in the call's context, so it also sees the responses to token
// requests.
type errorRecorder struct {
	mu   sync.Mutex
	last *Error // nil if the last response was not an error
}

type errorRecorderKey struct{}

// withErrorRecorder returns a context with a new recorder for one call.
func withErrorRecorder(ctx context.Context) (context.Context, *errorRecorder) {
	h := &errorRecorder{}
	return context.WithValue(ctx, errorRecorderKey{}, h), h
}

// errorRecorderFrom returns the recorder that withErrorRecorder added to ctx.
func errorRecorderFrom(ctx context.Context) *errorRecorder {
	if h, ok := ctx.Value(errorRecorderKey{}).(*errorRecorder); ok {
		return h
	}
	return &errorRecorder{}
}

func (h *errorRecorder) record(e *Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = e
}

func (h *errorRecorder) lastError() *Error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last
}

// status returns the status of the last response, or 0 if it was not an error.
func (h *errorRecorder) status() int {
	if e := h.lastError(); e != nil {
		return e.Status
	}
	return 0
}

// explain converts an error from containerd to an *Error.
func (s *Source) explain(ctx context.Context, h *errorRecorder, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	if recorded := h.lastError(); recorded != nil {
		return recorded
	}
	if errdefs.IsNotFound(err) {
		return &Error{Host: s.host, Status: http.StatusNotFound, Reason: "image or tag not found"}
	}
	return &Error{Host: s.host, Err: shorten(err)}
}

// shorten strips the prefixes that containerd and net/http add to an error.
func shorten(err error) error {
	for {
		next := errors.Unwrap(err)
		if next == nil || !slices.ContainsFunc(wrapperPrefixes, func(w string) bool { return strings.HasPrefix(err.Error(), w) }) {
			return err
		}
		err = next
	}
}

var wrapperPrefixes = []string{"httpReadSeeker: failed open: ", "failed to do request: ", "failed to authorize: ", `Get "`, `Head "`, `Post "`}
