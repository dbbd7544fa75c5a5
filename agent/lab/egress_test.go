package lab

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/semaphore"
)

// startEgress starts an egress proxy in a temporary directory and returns the path of its socket.
func startEgress(t *testing.T) string {
	path := filepath.Join(t.TempDir(), egressSocket)
	ln, err := listenEgress(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	e := &egressProxy{log: slog.New(slog.DiscardHandler), slots: semaphore.NewWeighted(2)}
	go func() { done <- e.serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	return path
}

// sendRequest sends one request line and returns the response and the connection.
func sendRequest(t *testing.T, path, request string) (*http.Response, *bufio.Reader, net.Conn) {
	t.Helper()
	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if _, err := fmt.Fprint(c, request+" HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(c)
	res, err := http.ReadResponse(r, &http.Request{Method: http.MethodConnect})
	if err != nil {
		t.Fatal(err)
	}
	return res, r, c
}

func TestEgressConnects(t *testing.T) {
	path := startEgress(t)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got socket %v, error %v, want mode 0600", info, err)
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "hello "+r.URL.Path) }))
	defer s.Close()
	for range 5 { // more connections than slots, to check that slots are released
		res, r, c := sendRequest(t, path, "CONNECT "+s.Listener.Addr().String())
		if res.StatusCode != http.StatusOK {
			t.Fatalf("got %s, want 200", res.Status)
		}
		if _, err := fmt.Fprint(c, "GET /there HTTP/1.0\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if got, _ := io.ReadAll(r); !strings.HasSuffix(string(got), "hello /there") {
			t.Errorf("got response %q through the tunnel, want the server's greeting", got)
		}
		_ = c.Close()
	}
}

func TestEgressRefuses(t *testing.T) {
	path := startEgress(t)
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	for _, request := range []string{"GET " + s.URL, "CONNECT nowhere", "CONNECT " + loopbackAlias(s)} {
		if res, _, _ := sendRequest(t, path, request); res.StatusCode != http.StatusBadGateway {
			t.Errorf("%s: got %s, want 502", request, res.Status)
		}
	}
}

// loopbackAlias returns the address of s, using a host name that resolves to loopback but is not
// allowed.
func loopbackAlias(s *httptest.Server) string {
	return fmt.Sprint("LOCALHOST:", s.Listener.Addr().(*net.TCPAddr).Port)
}

// The filter is called directly, so that a regression cannot make the test dial these addresses.
func TestEgressFiltersLocalAddresses(t *testing.T) {
	for _, host := range []string{"169.254.1.1", "0.0.0.0", "fe80::1", "224.0.0.1", "LOCALHOST"} {
		if got, err := resolveAllowed(t.Context(), host); err == nil {
			t.Errorf("resolveAllowed(%s) = %v, want an error", host, got)
		}
	}
}

func TestDialThroughEgress(t *testing.T) {
	dial := Egress(startEgress(t))
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	defer s.Close()
	c := s.Client()
	c.Transport.(*http.Transport).DialContext = dial
	for range 3 {
		res, err := c.Post(s.URL, "text/plain", strings.NewReader("there and back"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if string(got) != "there and back" || err != nil {
			t.Errorf("POST through the proxy: got %q, %v; want the request body echoed", got, err)
		}
	}
	c.CloseIdleConnections()
	if _, err := dial(t.Context(), "tcp", loopbackAlias(s)); err == nil || !strings.Contains(err.Error(), "has no allowed address") {
		t.Errorf("dial a forbidden name: got %v, want the proxy's error message", err)
	}
	if _, err := Egress(filepath.Join(t.TempDir(), "none"))(t.Context(), "tcp", "127.0.0.1:1"); err == nil {
		t.Error("dial through a missing socket succeeded")
	}
}
