package volumearchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func newWriter(t *testing.T, to io.Writer) *Writer {
	t.Helper()
	w, err := NewWriter(to, About{Claim: "default/data"})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func TestLimitIgnoresHoles(t *testing.T) {
	t.Parallel()
	w := newWriter(t, io.Discard)
	w.Limit = 1 << 20
	file := &tar.Header{Typeflag: tar.TypeReg, Size: 2 << 20}
	if err := w.Add("holes", file, bytes.NewReader(make([]byte, file.Size))); err != nil {
		t.Errorf("Add() of zeros: %v", err)
	}
	if err := w.Add("data", file, strings.NewReader(strings.Repeat("x", 2<<20))); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Add() of data = %v, want ErrTooLarge", err)
	}
}

func TestIsEmpty(t *testing.T) {
	t.Parallel()
	for dir, want := range map[string]bool{".": true, "sub": false} {
		var buf bytes.Buffer
		w := newWriter(t, &buf)
		if err := errors.Join(w.Add(dir, &tar.Header{Typeflag: tar.TypeDir}, nil), w.Close()); err != nil {
			t.Fatal(err)
		}
		if got, err := IsEmpty(bytes.NewReader(buf.Bytes())); got != want || err != nil {
			t.Errorf("IsEmpty() with %q = %t, %v; want %t", dir, got, err, want)
		}
		if got, err := IsEmpty(bytes.NewReader(buf.Bytes()[:buf.Len()/2])); got || err == nil {
			t.Errorf("IsEmpty() of half an archive = %t, %v; want an error", got, err)
		}
	}
}
