//go:build kernel

package image

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

// BenchmarkMounts measures creating a root filesystem from an unpacked image, which is on the
// critical path of a Pod's start.
func BenchmarkMounts(b *testing.B) {
	s, err := Open(Options{Dir: b.TempDir(), UnpackCommand: unpackCommand(b), Logger: slog.New(slog.DiscardHandler)})
	must(b, err)
	defer s.Close()
	archive, d := simple(b, "web:1", hello(b), layer(b, file("v", "1")))
	load(b, s, archive)
	_, err = s.Mounts(b.Context(), "first", d)
	must(b, err)
	n := 0
	for b.Loop() {
		n++
		if _, err := s.Mounts(b.Context(), fmt.Sprint("k", n), d); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkHas measures a lookup that every container start makes at least twice.
func BenchmarkHas(b *testing.B) {
	s, err := Open(Options{Dir: b.TempDir(), UnpackCommand: unpackCommand(b), Logger: slog.New(slog.DiscardHandler)})
	must(b, err)
	defer s.Close()
	archive, d := simple(b, "web:1", hello(b), layer(b, file("v", "1")))
	load(b, s, archive)
	for b.Loop() {
		if !s.Has(b.Context(), d) {
			b.Fatal("Has() = false")
		}
	}
}

// BenchmarkSum measures the checksum that is computed after unpacking and again after a host crash,
// on 300 MB in 1,000 files.
func BenchmarkSum(b *testing.B) {
	const size = 300 << 10
	dir := b.TempDir()
	text := make([]byte, size)
	for i := range 1000 {
		must(b, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), text, 0o600))
	}
	b.SetBytes(1000 * size)
	for b.Loop() {
		if _, err := checksumDir(dir); err != nil {
			b.Fatal(err)
		}
	}
}
