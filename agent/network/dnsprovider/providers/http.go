package providers

import (
	"net/http"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

const (
	maxResponse   = 4 << 20
	maxPages      = 20
	maxRetryAfter = time.Hour
)

// newHTTPClient returns a client that follows no redirects, so that the token reaches only the
// configured endpoint.
func newHTTPClient(cfg dnsprovider.Config) *http.Client {
	return &http.Client{
		Timeout:       requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport:     limitedTransport{&http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: cfg.Dial, IdleConnTimeout: 30 * time.Second}},
	}
}

// A limitedTransport limits the size of responses.
type limitedTransport struct{ next http.RoundTripper }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	}
	return resp, err
}

// rateLimited returns the error for status 429. It uses fallback if there is no Retry-After header.
func rateLimited(header http.Header, fallback time.Duration) error {
	wait := fallback
	if n, err := strconv.ParseUint(header.Get("Retry-After"), 10, 32); err == nil {
		wait = time.Duration(n) * time.Second
	} else if t, err := http.ParseTime(header.Get("Retry-After")); err == nil {
		wait = time.Until(t)
	}
	return &dnsprovider.RateLimitError{RetryAfter: min(max(wait, time.Second), maxRetryAfter)}
}
