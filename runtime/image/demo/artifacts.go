package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// artifacts stores build outputs as files named after their SHA-256. Each Pod's directory is
// deleted with the Pod, so every Pod holds every artifact. A server replicates each upload to its
// siblings (the other artifact servers), and a new server becomes ready only after it has copied
// their artifacts.
type artifacts struct {
	dir      string
	siblings string // host and port of a headless Service; empty for a single server
	client   *http.Client
	lookup   func(ctx context.Context, host string) ([]string, error)
	log      *log.Logger
	synced   atomic.Bool // all of the siblings' artifacts have been copied
}

// artifact is one entry of a listing.
type artifact struct {
	Digest string `json:"digest"`
	Name   string `json:"name"`
	Size   int64  `json:"size"`
}

// localOnly is the query that keeps a server from contacting its siblings, which prevents loops.
const localOnly = "?here"

func newArtifacts(args []string, l *log.Logger) (*role, error) {
	a := &artifacts{
		dir: "/tmp/artifacts", siblings: os.Getenv("SIBLINGS"),
		client: newClient(attemptTimeout), lookup: net.DefaultResolver.LookupHost, log: l,
	}
	if len(args) > 0 {
		a.dir = args[0]
	}
	if err := os.MkdirAll(a.dir, 0o755); err != nil {
		return nil, err
	}
	return a.role(), nil
}

func (a *artifacts) role() *role {
	return &role{name: "artifacts", run: a.syncLoop, healthy: a.synced.Load, routes: map[string]http.HandlerFunc{
		"GET /artifacts/{$}":      a.list,
		"GET /artifacts/{digest}": a.get,
		"PUT /artifacts/{digest}": a.put,
	}}
}

// syncLoop periodically copies missing artifacts from the siblings. This also repairs failed
// replication.
func (a *artifacts) syncLoop(ctx context.Context) {
	for ctx.Err() == nil {
		if err := a.copyAll(ctx); err != nil {
			a.log.Printf("copy from siblings: %v", err)
		} else if !a.synced.Swap(true) {
			a.log.Printf("copied all artifacts from siblings")
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// siblingURLs returns the URLs of the siblings. The list includes this server, so that the server
// need not know its own address; querying itself is harmless.
func (a *artifacts) siblingURLs(ctx context.Context) ([]string, error) {
	if a.siblings == "" {
		return nil, nil
	}
	host, port, err := net.SplitHostPort(a.siblings)
	if err != nil {
		return nil, err
	}
	addrs, err := a.lookup(ctx, host)
	var unknown *net.DNSError
	if errors.As(err, &unknown) && unknown.IsNotFound {
		return nil, nil // no sibling is ready, so this server is the first
	}
	for i, addr := range addrs {
		addrs[i] = "http://" + net.JoinHostPort(addr, port) + "/artifacts/"
	}
	return addrs, err
}

func (a *artifacts) copyAll(ctx context.Context) error {
	urls, err := a.siblingURLs(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, url := range urls {
		r, err := doRequest(ctx, a.client, http.MethodGet, url, nil)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		var list []artifact
		if err := json.Unmarshal(r.body, &list); err != nil {
			errs = append(errs, fmt.Errorf("parse artifact list from %s: %w", url, err))
		}
		for _, item := range list {
			if _, err := os.Stat(a.path(item.Digest)); err == nil {
				continue
			}
			if _, err := a.fetch(ctx, url, item.Digest); err != nil {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}

// fetch copies one artifact from a sibling.
func (a *artifacts) fetch(ctx context.Context, url, digest string) ([]byte, error) {
	r, err := doRequest(ctx, a.client, http.MethodGet, url+digest+localOnly, nil)
	if err != nil {
		return nil, err
	}
	if r.status != http.StatusOK {
		return nil, fmt.Errorf("fetch %s from %s: status %d", digest, url, r.status)
	}
	return r.body, a.store(digest, r.body)
}

func (a *artifacts) path(digest string) string { return filepath.Join(a.dir, filepath.Base(digest)) }

// errDigest is returned for content that does not match its digest.
var errDigest = errors.New("content does not match its SHA-256")

// store verifies an artifact and writes it atomically.
func (a *artifacts) store(digest string, data []byte) error {
	if sum(data) != digest {
		return errDigest
	}
	return atomicfile.WriteUnsynced(a.path(digest), data)
}

func sum(data []byte) string {
	d := sha256.Sum256(data)
	return hex.EncodeToString(d[:])
}

func (a *artifacts) list(w http.ResponseWriter, _ *http.Request) {
	entries, err := os.ReadDir(a.dir)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	all := []artifact{}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		all = append(all, artifact{Digest: e.Name(), Name: gzipName(a.path(e.Name())), Size: info.Size()})
	}
	writeJSON(w, http.StatusOK, all)
}

// gzipName returns the file name in a gzip header.
func gzipName(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return "" // not uploaded by a build server
	}
	return z.Name
}

func (a *artifacts) get(w http.ResponseWriter, r *http.Request) {
	digest := r.PathValue("digest")
	data, err := os.ReadFile(a.path(digest))
	if errors.Is(err, os.ErrNotExist) && r.URL.RawQuery != localOnly[1:] {
		urls, _ := a.siblingURLs(r.Context()) // on error the artifact is reported as not found
		for _, url := range urls {
			if data, err = a.fetch(r.Context(), url, digest); err == nil {
				break
			}
		}
	}
	if err != nil {
		http.Error(w, "artifact not found", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	_, _ = w.Write(data) // the client may have disconnected
}

func (a *artifacts) put(w http.ResponseWriter, r *http.Request) {
	digest := r.PathValue("digest")
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := a.store(digest, data); errors.Is(err, errDigest) {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if r.URL.RawQuery != localOnly[1:] {
		a.replicate(r.Context(), digest, data)
	}
	w.WriteHeader(http.StatusCreated)
}

// replicate sends an artifact to all siblings before the upload is acknowledged. A sibling that is
// unreachable copies the artifact later.
func (a *artifacts) replicate(ctx context.Context, digest string, data []byte) {
	urls, err := a.siblingURLs(ctx)
	if err != nil {
		a.log.Printf("find siblings: %v", err)
	}
	var wg sync.WaitGroup
	for _, url := range urls {
		wg.Go(func() {
			if r, err := doRequest(ctx, a.client, http.MethodPut, url+digest+localOnly, data); err != nil {
				a.log.Printf("replicate artifact: %v", err)
			} else if r.status != http.StatusCreated {
				a.log.Printf("replicate artifact to %s: status %d, %s", url, r.status, bytes.TrimSpace(r.body))
			}
		})
	}
	wg.Wait()
}
