package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// builder packs sources into archives, one at a time, and uploads them to the artifact server. It
// responds only after the upload and keeps no state. A client that gets no response can retry,
// because the same source yields the same archive.
type builder struct {
	artifacts string // URL of the artifact server
	client    *http.Client
	log       *log.Logger
	sem       chan struct{} // semaphore held during a build
	waiting   atomic.Int64
}

// buildResult is the response to a build request.
type buildResult struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
	Size   int    `json:"size"`
	By     string `json:"by"` // name of the Pod that built the archive
}

const (
	// maxQueued limits the length of the build queue.
	maxQueued = 100
	// uploadTimeout is how long an upload is retried while the artifact server is unavailable.
	uploadTimeout = 20 * time.Second
)

func newBuilder(l *log.Logger) *role {
	b := &builder{
		artifacts: cmp.Or(os.Getenv("ARTIFACTS"), "http://artifacts"),
		client:    newClient(attemptTimeout), log: l, sem: make(chan struct{}, 1),
	}
	return b.role()
}

func (b *builder) role() *role {
	return &role{name: "build", routes: map[string]http.HandlerFunc{"GET /build": b.queue, "POST /build": b.build}}
}

func (b *builder) queue(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, map[string]int64{"waiting": b.waiting.Load()})
}

// validName reports whether name is a valid archive name.
func validName(name string) bool {
	return name != "" && len(name) <= 60 && name[0] != '.' && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789.-") == ""
}

func (b *builder) build(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Query().Get("name")
	if !validName(name) {
		http.Error(w, "name must consist of lowercase letters, digits, dots and dashes", http.StatusBadRequest)
		return
	}
	source, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody/2))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer b.waiting.Add(-1)
	if b.waiting.Add(1) > maxQueued {
		http.Error(w, "the build queue is full", http.StatusServiceUnavailable)
		return
	}
	select {
	case b.sem <- struct{}{}:
		defer func() { <-b.sem }()
	case <-r.Context().Done():
		return // the client has disconnected
	}
	data, err := pack(name, source)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	digest := sum(data)
	ctx, cancel := context.WithTimeout(r.Context(), uploadTimeout)
	defer cancel()
	res, err := doWithRetry(ctx, b.client, http.MethodPut, b.artifacts+"/artifacts/"+digest, data)
	if err == nil && res.status != http.StatusCreated {
		err = errors.New(string(res.body))
	}
	if err != nil {
		b.log.Printf("upload %s: %v", name, err)
		http.Error(w, "upload to the artifact server failed", http.StatusBadGateway)
		return
	}
	b.log.Printf("built %s: %s", name, digest)
	writeJSON(w, http.StatusCreated, buildResult{Name: name, Digest: digest, Size: len(data), By: podName()})
}

// pack returns NAME.tar.gz, which contains the source and its checksum. It has no timestamps or
// host details, so the output is reproducible.
func pack(name string, source []byte) ([]byte, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	z.Name = name + ".tar.gz"
	t := tar.NewWriter(z)
	for _, f := range []struct {
		name string
		data []byte
	}{{"source", source}, {"SHA256SUMS", []byte(sum(source) + "  source\n")}} {
		if err := t.WriteHeader(&tar.Header{Name: name + "/" + f.name, Mode: 0o644, Size: int64(len(f.data)), Format: tar.FormatUSTAR}); err != nil {
			return nil, err
		}
		if _, err := t.Write(f.data); err != nil {
			return nil, err
		}
	}
	if err := t.Close(); err != nil {
		return nil, err
	}
	if err := z.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may have disconnected
}
