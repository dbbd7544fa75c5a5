//go:build kernel

package mirror

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/runc/transfer"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// The Supervisor starts the test binary as its mirror process.
func init() {
	if len(os.Args) > 1 && os.Args[1] == process.Command {
		os.Exit(process.Main("", os.Args[2:]))
	}
}

// A retiredNode runs no copies, but has the copy "retired-100" of the volume "v".
type retiredNode struct {
	*Supervisor
	t         *testing.T
	retired   string // the copy's directory
	stopAgent func()
}

var largeContent = bytes.Repeat([]byte("0123456789abcdef"), 1<<18)

func newRetiredNode(t *testing.T) *retiredNode {
	t.Parallel()
	n := &retiredNode{Supervisor: newIdleSupervisor(t), t: t}
	n.retired = filepath.Join(n.cfg.Images, ".retired-100-v")

	host := t.TempDir()
	tree := t.TempDir()
	err := errors.Join(
		os.MkdirAll(n.retired, 0o700),
		os.WriteFile(filepath.Join(host, "secret"), []byte("of the host"), 0o600),
		os.WriteFile(filepath.Join(tree, "secret"), []byte("beside the data"), 0o600),
		os.Mkdir(filepath.Join(tree, "data"), 0o700),
		os.WriteFile(filepath.Join(tree, "data", "large"), largeContent, 0o600),
		os.Symlink(host, filepath.Join(tree, "data", "host")),
		os.Symlink("..", filepath.Join(tree, "data", "up")),
	)
	if err != nil {
		t.Fatal(err)
	}
	format := exec.Command("mke2fs", "-q", "-t", "ext4", "-d", tree, filepath.Join(n.retired, mirror.ImageFile), "32M")
	if out, err := format.CombinedOutput(); err != nil {
		t.Fatalf("mke2fs: %v: %s", err, out)
	}

	n.cfg.Store = state.New()
	ctx, cancel := context.WithCancel(t.Context())
	var loops sync.WaitGroup
	loops.Go(func() { n.keepProcess(ctx) })
	loops.Go(func() { n.syncLoop(ctx) })
	n.stopAgent = func() {
		cancel()
		loops.Wait()
	}
	t.Cleanup(func() {
		n.stopAgent()
		if err := n.Kill(); err != nil {
			t.Log(err) // the process may be exiting
		}
	})
	return n
}

// leftover describes a resource of a read that still exists, or returns "".
func (n *retiredNode) leftover() string {
	if conn, err := n.dial("unixgram", process.HandOffSocket); err == nil {
		conn.Close()
		return "the mirror process"
	}
	if paths, _ := filepath.Glob(process.ReadPath(n.cfg.RunDir, "*")); len(paths) > 0 {
		return fmt.Sprint(paths)
	}
	if entries, _ := os.ReadDir(n.retired); len(entries) > 1 {
		return fmt.Sprint(entries)
	}
	return ""
}

func (n *retiredNode) awaitClean() {
	n.t.Helper()
	for deadline := time.Now().Add(time.Minute); n.leftover() != ""; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			n.t.Fatalf("left behind: %s", n.leftover())
		}
	}
}

func TestRetiredCopyIsReadWithoutRunningCopies(t *testing.T) {
	n := newRetiredNode(t)
	for range 2 { // the second read needs a new process
		var archive bytes.Buffer
		if _, err := n.PackSnapshot(t.Context(), "v", "retired-100", "large", &archive); err != nil {
			t.Fatal(err)
		}

		in := tar.NewReader(&archive)
		if _, err := in.Next(); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(in); err != nil || !bytes.Equal(got, largeContent) {
			t.Errorf("got %d bytes and the error %v, want the file's content", len(got), err)
		}
		n.awaitClean()
	}
}

func TestSnapshotLinksDoNotLeaveData(t *testing.T) {
	n := newRetiredNode(t)
	for _, path := range []string{"host/secret", "up/secret", "../secret"} {
		var archive bytes.Buffer
		_, err := n.PackSnapshot(t.Context(), "v", "retired-100", path, &archive)
		if _, refused := errors.AsType[*transfer.SourceError](err); !refused || archive.Len() > 0 {
			t.Errorf("%s: got %d bytes and the error %v, want only a SourceError", path, archive.Len(), err)
		}
	}
	n.awaitClean()
}

// An interruptingWriter calls interrupt before its first write.
type interruptingWriter struct {
	once      sync.Once
	interrupt func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	w.once.Do(w.interrupt)
	return len(p), nil
}

func TestInterruptedReadFailsAndLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		interrupt func(n *retiredNode, cancel func()) error
		want      string
	}{
		"request is canceled": {func(_ *retiredNode, cancel func()) error {
			cancel()
			return nil
		}, "canceled"},
		"agent stops": {func(n *retiredNode, _ func()) error {
			n.stopAgent()
			return nil
		}, "ended during the read"},
		"process is killed": {func(n *retiredNode, _ func()) error {
			n.mu.Lock()
			defer n.mu.Unlock()
			return kill(n.client.conn)
		}, "ended during the read"},
		"copy is deleted": {func(n *retiredNode, _ func()) error { return os.RemoveAll(n.retired) }, "was deleted"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newRetiredNode(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			w := &interruptingWriter{interrupt: func() {
				if err := tt.interrupt(n, cancel); err != nil {
					t.Error(err)
				}
			}}

			_, err := n.PackSnapshot(ctx, "v", "retired-100", "large", w)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
			n.awaitClean()
		})
	}
}

func TestReadFailsIfCopyIsDeletedAfterLastAccess(t *testing.T) {
	n := newRetiredNode(t)
	err := n.ReadSnapshot(t.Context(), "v", "retired-100", func(*os.File) error { return os.RemoveAll(n.retired) })
	if err == nil || !strings.Contains(err.Error(), "was deleted") {
		t.Errorf("got %v, want an error about the deletion", err)
	}
}
