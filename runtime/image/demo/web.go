package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"os"
	"strings"
	"time"
)

// frontend is a proxy for the artifact server and the build server. All forwarded requests are
// idempotent, so it retries while a backend is being replaced, and clients only see a delay.
type frontend struct {
	title            string
	artifacts, build string // URLs
	client           *http.Client
}

// backendTimeout is how long the frontend waits for a backend to come back.
const backendTimeout = 30 * time.Second

func newFrontend() *role {
	f := &frontend{
		title:     cmp.Or(os.Getenv("TITLE"), "Build artifacts"),
		artifacts: cmp.Or(os.Getenv("ARTIFACTS"), "http://artifacts"),
		build:     cmp.Or(os.Getenv("BUILD"), "http://build"),
		client:    newClient(attemptTimeout),
	}
	return f.role()
}

func (f *frontend) role() *role {
	return &role{name: "web", routes: map[string]http.HandlerFunc{
		"GET /{$}":        f.page,
		"GET /artifacts/": f.proxy(f.artifacts),
		"GET /build":      f.proxy(f.build),
		"POST /build":     f.proxy(f.build),
	}}
}

// proxy returns a handler that forwards requests to the server at url.
func (f *frontend) proxy(url string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), backendTimeout)
		defer cancel()
		res, err := doWithRetry(ctx, f.client, r.Method, url+r.URL.RequestURI(), body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		for _, name := range []string{"Content-Type", "Server"} {
			w.Header().Set(name, res.header.Get(name))
		}
		w.WriteHeader(res.status)
		_, _ = w.Write(res.body) // the client may have disconnected
	}
}

// page lists the artifacts.
func (f *frontend) page(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), backendTimeout)
	defer cancel()
	res, err := doWithRetry(ctx, f.client, http.MethodGet, f.artifacts+"/artifacts/", nil)
	var list []artifact
	if err == nil {
		err = json.Unmarshal(res.body, &list)
	}
	if err != nil {
		http.Error(w, "cannot list artifacts: "+err.Error(), http.StatusBadGateway)
		return
	}
	var rows strings.Builder
	for _, a := range list {
		fmt.Fprintf(&rows, "<li><a href=\"/artifacts/%s\">%s</a>, %d bytes\n", html.EscapeString(a.Digest), html.EscapeString(cmp.Or(a.Name, a.Digest)), a.Size)
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	title := html.EscapeString(f.title)
	_, _ = fmt.Fprintf(w, "<!doctype html>\n<title>%s</title>\n<h1>%s</h1>\n<ul>\n%s</ul>\n", title, title, rows.String()) // the client may have disconnected
}
