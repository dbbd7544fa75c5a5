package backup

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestBucketAsHostName(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	address := strings.TrimPrefix(w.target.GetEndpoint(), "http://")
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	t.Cleanup(transport.CloseIdleConnections)
	w.backups.cfg.Transport = transport

	w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, store http.Handler) {
		if r.Host != "kept.s3.test" {
			t.Errorf("got a request for %s%s", r.Host, r.URL.Path)
		}
		r.URL.Path = "/kept" + r.URL.Path
		store.ServeHTTP(rw, r)
	}))
	w.target.Endpoint = "http://s3.test"
	w.target.AddressingStyle = "virtual"

	w.mustStore(t, first)
	if out := w.verify(t, first); out.GetProblem() != "" {
		t.Errorf("Verify() = %v, want no problem", out)
	}
}
