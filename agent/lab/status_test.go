package lab

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestStatusWithHangingDisk(t *testing.T) {
	n := newNode(1)
	l := &Lab{state: state{Name: "never-raised", Disk: minDiskSize, Nodes: []*node{n}}, dir: t.TempDir()}
	if err := os.MkdirAll(l.shimDir(n), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mkfifo(filepath.Join(l.shimDir(n), "agent.pid"), 0o600); err != nil { // reading it blocks forever
		t.Fatal(err)
	}
	if err := l.setFault(n, diskFault{Hang: true}); err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	done := make(chan error, 1)
	go func() { done <- l.show(&text) }()
	select {
	case err := <-done:
		if err != nil || !strings.Contains(text.String(), "disk-hangs") {
			t.Errorf("show() = %v with output\n%s\nwant the state disk-hangs", err, &text)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("show() blocked on the hanging disk")
	}
}

// Probing a disk that still hangs would block.
func TestHealDiskClearsHangBeforeProbing(t *testing.T) {
	n := newNode(1)
	l := &Lab{state: state{Name: "never-raised", Disk: minDiskSize, Nodes: []*node{n}}, dir: t.TempDir()}
	probe := filepath.Join(l.dataDir(n), diskFill)
	if err := errors.Join(os.MkdirAll(l.dataDir(n), 0o700), unix.Mkfifo(probe, 0o600), l.setFault(n, diskFault{Hang: true})); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- l.healDisk(t.Context(), n) }()
	if !poll(t.Context(), 30*time.Second, func() bool { return !readFault(l.diskFile(n, diskMode)).Hang }) {
		t.Error("the hang was not cleared")
	}
	reader, err := os.Open(probe) // unblocks the probe
	if err = errors.Join(err, <-done, reader.Close()); err != nil {
		t.Error(err)
	}
}

func newNode(number int) *node { return prefixedNode(defaultNodePrefix, number) }
