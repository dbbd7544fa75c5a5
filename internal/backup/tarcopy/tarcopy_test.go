package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"
)

func TestContentCorrectsSize(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		reported, actual, want int64
		truncated              bool
	}{
		{0, 100, 100, false},
		{4096, 3, 3, false},
		{0, 2 << 20, 1 << 20, true},
		{2 << 20, 2 << 20, 2 << 20, false},
	} {
		h := &tar.Header{Size: tt.reported}
		r, truncated, err := Content(h, bytes.NewReader(make([]byte, tt.actual)))
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, r)
		if err != nil || n != tt.want || h.Size != tt.want || truncated != tt.truncated {
			t.Errorf("Content(%+v): read %d bytes, size %d, truncated %t, error %v; want the values of the test case", tt, n, h.Size, truncated, err)
		}
	}
}

func TestWriteFile(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "file")
	write := func(r io.Reader) error {
		f, err := os.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		return WriteFile(f, &tar.Header{Mode: 0o4755}, r)
	}
	want := make([]byte, 200_000) // starts and ends with a hole
	copy(want[70_000:], "data")
	if err := write(bytes.NewReader(want)); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
		t.Errorf("content differs: read %d bytes, error %v", len(got), err)
	}
	if info, err := os.Stat(name); err != nil || info.Mode()&os.ModeSetuid != 0 {
		t.Errorf("got %v, %v, want a file without the setuid bit", info, err)
	}
	truncated := io.MultiReader(bytes.NewReader(want), iotest.ErrReader(io.ErrUnexpectedEOF))
	if err := write(truncated); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("truncated stream: got %v, want %v", err, io.ErrUnexpectedEOF)
	}
}
