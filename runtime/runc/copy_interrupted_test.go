//go:build kernel

package runc

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// stallingReader closes empty once its data is exhausted, and then blocks until ctx is done.
type stallingReader struct {
	io.Reader
	ctx   context.Context
	empty chan struct{}
}

func (r *stallingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != nil {
		close(r.empty)
		<-r.ctx.Done()
		err = r.ctx.Err()
	}
	return n, err
}

// The user may press Ctrl-C or lose the connection during a copy.
func TestInterruptedCopyCleansUp(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	full, err := io.ReadAll(buildTar(tar.Header{Name: "big", Typeflag: tar.TypeReg, Mode: 0o644, Uname: strings.Repeat("x", 1<<20)}))
	s.must(err)
	in := &stallingReader{Reader: bytes.NewReader(full[:len(full)/2]), ctx: ctx, empty: make(chan struct{})}
	go func() {
		<-in.empty
		cancel()
	}()
	if _, err := s.CopyIn(ctx, id, container.CopySpec{Path: "/big"}, in); err == nil {
		t.Error("copying a truncated file succeeded")
	}
	entries, err := os.ReadDir(s.upper(id))
	s.must(err)
	for _, e := range entries {
		if strings.Contains(e.Name(), "skein-cp") || e.Name() == "big" {
			t.Errorf("%s was left behind", e.Name())
		}
	}
}
