package podapi

import (
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/api/streaming"
)

func TestProxyDropsCredentialsAndRewritesRedirects(t *testing.T) {
	t.Parallel()
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RequestURI() != "/a/b/?c=d" || r.Header.Get("Authorization") != "" {
			t.Errorf("the Pod received %s with the headers %v", r.URL, r.Header)
		}
		http.Redirect(w, r, "/login", http.StatusFound)
	}))
	defer app.Close()
	addr := app.Listener.Addr().(*net.TCPAddr).AddrPort()
	const prefix = "/api/v1/namespaces/default/pods/web/proxy"
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, prefix+"/a/b/?c=d", http.NoBody)
	w := httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer token")
	s := &server{Server: streaming.New(&backend.Server{Log: slog.New(slog.DiscardHandler)})}
	pod := &corev1.Pod{Status: corev1.PodStatus{PodIP: addr.Addr().Unmap().String()}}
	if err := s.proxy(w, r, resource.Request{Path: "a/b"}, "", pod, uint32(addr.Port())); err != nil {
		t.Fatal(err)
	}
	if got := w.Header().Get("Location"); w.Code != http.StatusFound || got != prefix+"/login" {
		t.Errorf("got status %d and location %q, want a redirect to %s/login", w.Code, got, prefix)
	}
}

func TestProxyRedirectsToTheSlash(t *testing.T) {
	t.Parallel()
	app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer app.Close()
	addr := app.Listener.Addr().(*net.TCPAddr).AddrPort()
	s := &server{Server: streaming.New(&backend.Server{Log: slog.New(slog.DiscardHandler)})}
	pod := &corev1.Pod{Status: corev1.PodStatus{PodIP: addr.Addr().Unmap().String()}}
	for _, tt := range []struct {
		method, target string
		code           int
		location       string
	}{
		{http.MethodGet, "/web/proxy?a=b", http.StatusMovedPermanently, "/web/proxy/?a=b"},
		{http.MethodHead, "/web/proxy", http.StatusMovedPermanently, "/web/proxy/"},
		{http.MethodPost, "/web/proxy", http.StatusOK, ""},
		{http.MethodGet, "/web/proxy/", http.StatusOK, ""},
	} {
		w := httptest.NewRecorder()
		err := s.proxy(w, httptest.NewRequestWithContext(t.Context(), tt.method, tt.target, http.NoBody), resource.Request{}, "", pod, uint32(addr.Port()))
		if got := w.Header().Get("Location"); err != nil || w.Code != tt.code || got != tt.location {
			t.Errorf("%s %s: got %d, %q, %v; want %d, %q", tt.method, tt.target, w.Code, got, err, tt.code, tt.location)
		}
	}
}
