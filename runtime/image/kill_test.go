//go:build kernel

package image

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// fetchSubcommand makes the test binary fetch an image and create a root filesystem from it, so
// that a test can kill it midway. Its arguments are the store directory, the server URL and a
// digest.
const fetchSubcommand = "fetch-and-mount"

func fetchMain(args []string) int {
	self, err := os.Executable()
	if err != nil {
		return 2
	}
	s, err := Open(Options{Dir: args[0], UnpackCommand: []string{"/usr/bin/env", "GORACE=atexit_sleep_ms=0", self, unpackSubcommand}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	ctx := context.Background()
	err = s.Fetch(ctx, "web:1", Descriptor{Digest: args[2]}, httpPeer(args[1]), nil)
	if err == nil {
		_, err = s.Mounts(ctx, "root", args[2])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// httpPeer is a Fetcher that downloads from the server at this URL.
type httpPeer string

func (s httpPeer) Blob(ctx context.Context, d Descriptor, offset int64) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, string(s)+"/"+d.Digest+"/"+strconv.FormatInt(offset, 10), nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusOK {
		_ = res.Body.Close()
		return nil, fmt.Errorf("%s: %w", res.Status, ErrNotFound)
	}
	return res.Body, nil
}

// killingWriter calls kill once a given number of bytes has been written.
type killingWriter struct {
	http.ResponseWriter
	remaining *atomic.Int64
	kill      func()
}

func (k killingWriter) Write(p []byte) (int, error) {
	n, err := k.ResponseWriter.Write(p)
	if k.remaining.Add(-int64(n)) <= 0 {
		if f, ok := k.ResponseWriter.(http.Flusher); ok {
			f.Flush()
		}
		k.kill()
	}
	return n, err
}

// killedAfter starts a process that pulls an image from a store. Once the given number of bytes has
// been served, it waits for the duration after and kills the process. It reports whether the
// process was killed before it finished.
func killedAfter(t *testing.T, from *Store, dir, digest string, bytes int64, after time.Duration) bool {
	t.Helper()
	var remaining atomic.Int64
	remaining.Store(bytes)
	reached := make(chan struct{}, 100)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		parts := strings.Split(strings.Trim(r.URL.Path, "/"), "/")
		offset, _ := strconv.ParseInt(parts[1], 10, 64)
		blob, size, err := from.OpenBlob(r.Context(), parts[0])
		if err != nil {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		defer blob.Close()
		_, _ = io.Copy(killingWriter{w, &remaining, func() {
			select {
			case reached <- struct{}{}:
			default:
			}
		}}, io.NewSectionReader(blob, offset, size-offset)) // the client may have been killed
	}))
	defer srv.Close()
	self, err := os.Executable()
	must(t, err)
	cmd := exec.Command(self, fetchSubcommand, dir, srv.URL, digest)
	must(t, cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case <-reached:
	case err := <-exited:
		// On a busy host the process can finish before this goroutine runs.
		srv.Close() // waits for the handlers, which count the bytes
		if err != nil || remaining.Load() > 0 {
			t.Fatalf("the process exited before it was killed: %v", err)
		}
		return false
	case <-time.After(30 * time.Second):
		t.Fatal("timed out waiting for requests")
	}
	timer := time.NewTimer(after)
	defer timer.Stop()
	select {
	case <-timer.C:
		_ = cmd.Process.Kill()
		return <-exited != nil
	case err := <-exited:
		must(t, err)
		return false
	}
}

// Simulates a process that was killed after creating a snapshot's directory but before writing its
// record.
func TestOpenRemovesOrphanSnapshotDir(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, open(t, dir).Close())
	must(t, os.MkdirAll(filepath.Join(dir, "snapshots/snapshots/1/fs"), 0o700))
	s := open(t, dir)
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	_, err := s.Mounts(t.Context(), "root", d)
	must(t, err)
}
