package apitest

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
)

// A KubeClient sends requests to the Kubernetes API of a World.
type KubeClient struct {
	Config *rest.Config // for the packages of client-go
	t      testing.TB
	client *http.Client
}

// Kube returns a client that authenticates with token. If token is empty, the client is root on the
// local socket. It uses HTTP/1.1, so that connections can be upgraded.
func (w *World) Kube(token string) *KubeClient {
	h := w.Server.ClientHandler()
	if token == "" {
		h = w.Server.SocketHandler()
	}
	srv := httptest.NewServer(h)
	w.T.Cleanup(func() {
		srv.CloseClientConnections() // Close waits for open watches
		srv.Close()
	})
	return &KubeClient{Config: &rest.Config{Host: srv.URL, BearerToken: token, QPS: -1}, t: w.T, client: srv.Client()}
}

// A KubeResponse is a complete response of the Kubernetes API.
type KubeResponse struct {
	Code   int
	Header http.Header
	Body   string
	t      testing.TB
}

// Open sends a request and returns the response with its body unread, for example to follow a
// watch. header holds pairs of names and values. The default content type is a merge patch for
// PATCH, and otherwise YAML, which includes JSON.
func (c *KubeClient) Open(method, path, body string, header ...string) *http.Response {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.Config.Host+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	req.Header.Set("User-Agent", "test")
	req.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if c.Config.BearerToken != "" {
		req.Header.Set("Authorization", "Bearer "+c.Config.BearerToken)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := c.client.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = resp.Body.Close() }) // the test is over
	return resp
}

// Do is like Open, but reads the whole response.
func (c *KubeClient) Do(method, path, body string, header ...string) KubeResponse {
	c.t.Helper()
	resp := c.Open(method, path, body, header...) //nolint:bodyclose // Open registers a cleanup
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return KubeResponse{Code: resp.StatusCode, Header: resp.Header, Body: string(text), t: c.t}
}

// Want stops the test unless the response has the status code and contains all texts.
func (r KubeResponse) Want(code int, texts ...string) KubeResponse {
	r.t.Helper()
	if r.Code != code {
		r.t.Fatalf("got status %d, want %d; body: %.2000s", r.Code, code, r.Body)
	}
	for _, text := range texts {
		if !strings.Contains(r.Body, text) {
			r.t.Fatalf("the response does not contain %s: %.2000s", text, r.Body)
		}
	}
	return r
}

// Decode parses the JSON body into v.
func (r KubeResponse) Decode(v any) {
	r.t.Helper()
	if err := json.Unmarshal([]byte(r.Body), v); err != nil {
		r.t.Fatalf("decode %.2000s: %v", r.Body, err)
	}
}
