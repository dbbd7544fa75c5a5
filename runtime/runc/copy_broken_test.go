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

// halting gives what it has, then says so and waits for the end of ctx.
type halting struct {
	io.Reader
	ctx   context.Context //nolint:containedctx // of the call that it is given to
	empty chan struct{}
}

func (h *halting) Read(b []byte) (int, error) {
	n, err := h.Reader.Read(b)
	if err != nil {
		close(h.empty)
		<-h.ctx.Done()
		err = h.ctx.Err()
	}
	return n, err
}

// Whoever copies may press Ctrl-C, or lose the connection.
func TestACopyThatIsBrokenOffLeavesNothingInTheContainer(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	id := s.start(s.one("sleep"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	whole, err := io.ReadAll(tarOf(tar.Header{Name: "big", Typeflag: tar.TypeReg, Mode: 0o644, Uname: strings.Repeat("x", 1<<20)}))
	s.must(err)
	in := &halting{Reader: bytes.NewReader(whole[:len(whole)/2]), ctx: ctx, empty: make(chan struct{})}
	go func() {
		<-in.empty
		cancel()
	}()
	if _, err := s.CopyIn(ctx, id, container.CopySpec{Path: "/big"}, in); err == nil {
		t.Error("half a file passes for whole")
	}
	entries, err := os.ReadDir(s.upper(id))
	s.must(err)
	for _, e := range entries {
		if strings.Contains(e.Name(), "skein-cp") || e.Name() == "big" {
			t.Errorf("%s is left", e.Name())
		}
	}
}
