package client

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// refuser refuses its first requests, and records the bodies of all.
type refuser struct {
	status, refusals int
	retryAfter       string
	bodies           string
}

func (f *refuser) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	f.bodies += string(body)
	if len(f.bodies) > f.refusals {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}
	return &http.Response{StatusCode: f.status, Header: http.Header{"Retry-After": {f.retryAfter}}, Body: http.NoBody}, nil
}

func TestBusyAgentIsRetried(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		agent  refuser
		status int
		wait   time.Duration
	}{
		"busy twice":      {refuser{status: 429, refusals: 2, retryAfter: "1"}, 200, 2 * time.Second},
		"always busy":     {refuser{status: 429, refusals: 100, retryAfter: "1"}, 429, maxBusyWait},
		"a final refusal": {refuser{status: 429, refusals: 1}, 429, 0},
		"no leader":       {refuser{status: 503, refusals: 1, retryAfter: "1"}, 503, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://n1", strings.NewReader("x"))
			start := time.Now()
			resp, err := busyTransport{&tt.agent}.RoundTrip(req)
			if err != nil || resp.StatusCode != tt.status || time.Since(start) != tt.wait {
				t.Errorf("%s: got %v, %v after %v; want status %d after %v", name, resp, err, time.Since(start), tt.status, tt.wait)
			}
		})
	}
}
