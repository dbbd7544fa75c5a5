package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// sparseArchive returns an archive of a sparse file and of the file "next".
func sparseArchive(size int, sparseMap, data string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	body := sparseMap + strings.Repeat("\x00", int(sparsetar.Padding(int64(len(sparseMap))))) + data

	// Package tar refuses to write the records of a sparse file, so they are renamed afterwards.
	records := map[string]string{"XXX.sparse.major": "1", "XXX.sparse.minor": "0", "XXX.sparse.realsize": fmt.Sprint(size)}
	w.WriteHeader(&tar.Header{Name: "sparse", Mode: 0o600, Size: int64(len(body)), PAXRecords: records})
	io.WriteString(w, body)
	w.WriteHeader(&tar.Header{Name: "next", Mode: 0o600, Size: 4})
	io.WriteString(w, "next")
	w.Close()
	return bytes.ReplaceAll(out.Bytes(), []byte("XXX."), []byte("GNU."))
}

// readFile returns the content that WriteFile gives the current entry.
func readFile(t *testing.T, r *Reader) ([]byte, error) {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.WriteFile(f); err != nil {
		return nil, err
	}
	if err := os.Chmod(f.Name(), 0o600); err != nil {
		t.Fatal(err)
	}
	return os.ReadFile(f.Name())
}

func TestReaderReadsSparseFiles(t *testing.T) {
	archive := sparseArchive(10, "3\n1\n2\n6\n1\n10\n0\n", "abc")
	for _, skipFirst := range []bool{false, true} {
		r := NewReader(bytes.NewReader(archive))
		for i, want := range []string{"\x00ab\x00\x00\x00c\x00\x00\x00", "next"} {
			if _, err := r.Next(); err != nil {
				t.Fatal(err)
			}
			if i == 0 && skipFirst {
				continue
			}
			if got, err := readFile(t, r); err != nil || string(got) != want {
				t.Errorf("entry %d has %q (%v), want %q", i, got, err, want)
			}
		}
		if _, err := r.Next(); !errors.Is(err, io.EOF) {
			t.Errorf("Next() after the last entry = %v, want EOF", err)
		}
	}
}

func TestReaderReportsTruncation(t *testing.T) {
	archive := sparseArchive(10, "1\n1\n3\n", "abc")
	r := NewReader(bytes.NewReader(archive[:bytes.Index(archive, []byte("abc"))+2]))
	if _, err := r.Next(); err != nil {
		t.Fatal(err)
	}
	if _, err := readFile(t, r); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("WriteFile() = %v, want ErrUnexpectedEOF", err)
	}
	if _, err := r.Next(); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Next() = %v, want ErrUnexpectedEOF", err)
	}
}

// Where both readers accept an entry, they must agree on its content.
func FuzzReader(f *testing.F) {
	f.Add(sparseArchive(10, "3\n1\n2\n6\n1\n10\n0\n", "abc"))
	f.Add(sparseArchive(10, "1\n9\n3\n", "abc"))
	f.Add(sparseArchive(10, "0\n", ""))

	f.Fuzz(func(t *testing.T, archive []byte) {
		r := NewReader(bytes.NewReader(archive))
		reference := tar.NewReader(bytes.NewReader(archive))
		for {
			h, err := r.Next()
			if err != nil || h.Size > 1<<20 {
				return
			}
			if want, err := reference.Next(); err != nil || want.Name != h.Name {
				t.Fatalf("Next() returned %q, but package tar returned %+v, %v", h.Name, want, err)
			}
			want, err := io.ReadAll(reference)
			if err != nil {
				return
			}
			if h.Typeflag != tar.TypeReg {
				continue
			}
			if got, err := readFile(t, r); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%q has %q (%v), want %q", h.Name, got, err, want)
			}
		}
	})
}
