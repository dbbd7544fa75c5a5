package s3bucket

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// A hostedStore serves the bucket bkt only at the host bkt.s3.test. It answers any other request with
// an error code.
type hostedStore struct {
	config   Config
	rejected atomic.Int64
}

func newHostedStore(t *testing.T, code string) *hostedStore {
	s := &hostedStore{}
	store := fakeStore(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "bkt.s3.test" {
			s.rejected.Add(1)
			refuse(w, http.StatusForbidden, code)
			return
		}
		r.URL.Path = "/bkt" + r.URL.Path
		r.URL.RawPath = ""
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}}
	t.Cleanup(transport.CloseIdleConnections)
	s.config = Config{
		Endpoint: "http://s3.test", Region: "us-east-1", Bucket: "bkt", AccessKey: "key", SecretKey: "secret", Transport: transport,
		Retrying: func(err error, _ time.Duration) { t.Errorf("waited after %v", err) },
	}
	return s
}

func (s *hostedStore) open(t *testing.T, style string) *Bucket {
	t.Helper()
	s.config.AddressingStyle = style
	b, err := Open(s.config)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestVirtualHostedStyle(t *testing.T) {
	t.Parallel()
	s := newHostedStore(t, "AccessDenied")
	testRoundTrip(t, s.open(t, AddressingVirtual))
	if n := s.rejected.Load(); n > 0 {
		t.Errorf("%d requests had the bucket in the path", n)
	}

	// This code has other causes, so it selects no style.
	if _, err := s.open(t, "").List(t.Context(), ""); err == nil || s.rejected.Load() != 1 {
		t.Errorf("List() with the default style = %v after %d rejections, want one failure", err, s.rejected.Load())
	}
}

func TestStoreSelectsVirtualHostedStyle(t *testing.T) {
	t.Parallel()
	for _, region := range []string{"us-east-1", ""} { // without a region, the first request asks for it
		s := newHostedStore(t, "PathStyleDomainForbidden")
		s.config.Region = region

		writer := s.open(t, "")
		put(t, writer, "a", []byte("data"))
		if objects, err := writer.List(t.Context(), ""); err != nil || len(objects) != 1 || s.rejected.Load() != 1 {
			t.Errorf("List() = %v, %v after %d rejections, want one object after one", objects, err, s.rejected.Load())
		}

		if got, err := get(t, s.open(t, AddressingAuto), "a"); err != nil || string(got) != "data" {
			t.Errorf("Get() as the first request = %q, %v", got, err)
		}
		if objects, err := s.open(t, "").List(t.Context(), ""); err != nil || len(objects) != 1 {
			t.Errorf("List() as the first request = %v, %v", objects, err)
		}
	}
}

func TestRejectedStyleIsReported(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		style, endpoint string
		requests        int64
	}{
		"path style":           {AddressingPath, "http://s3.test", 1},
		"IP address":           {"", "http://127.0.0.1", 1},
		"both styles rejected": {"", "http://other.test", 2},
	} {
		s := newHostedStore(t, "VirtualHostDomainRequired")
		s.config.Endpoint = tt.endpoint
		_, err := s.open(t, tt.style).List(t.Context(), "")

		var failed *Error
		if !errors.As(err, &failed) || !strings.Contains(failed.Remedy(), AddressingVariable) || s.rejected.Load() != tt.requests {
			t.Errorf("%s: List() = %v after %d requests, want a remedy after %d", name, err, s.rejected.Load(), tt.requests)
		}
	}
}

func TestInvalidAddressingStyle(t *testing.T) {
	t.Parallel()
	for _, cfg := range []Config{
		{AddressingStyle: "hunter2"},
		{AddressingStyle: AddressingVirtual, Endpoint: "http://127.0.0.1:9000"},
		{AddressingStyle: AddressingVirtual, Endpoint: "http://[::1]:9000"},
	} {
		if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), AddressingVariable) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Open(%+v) = %v, want an error that names the variable and not its value", cfg, err)
		}
	}
}
