//go:build kernel

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A full disk drops output but never blocks the container. The loss is reported once there is space
// again.
func TestFullDiskDropsAndCounts(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	if err := s.dir.Create(); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("skein-test", s.dir.Logs(), "tmpfs", 0, "size=256k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(s.dir.Logs(), syscall.MNT_DETACH) })
	s.start()
	s.expect("agent")
	stdout, _ := s.open("c", 0)
	ballast := filepath.Join(s.dir.Logs(), ".ballast")
	_ = os.WriteFile(ballast, make([]byte, 1<<20), 0o600) // fills the disk
	chunk := bytes.Repeat([]byte("0123456789abcde\n"), 1<<12)
	const chunks = 64 // 4 MiB: more than the FIFO and the disk hold
	for range chunks {
		if _, err := stdout.Write(chunk); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	_, _ = stdout.WriteString("room again\n")
	text := s.text("c")
	if !strings.Contains(text, "2[skein: lost ") {
		t.Errorf("no loss notice in %d bytes of output", len(text))
	}
}
