package sparsetar

import (
	"archive/tar"
	"bytes"
	"strings"
	"testing"
	"time"
)

func TestLargestSparseMapIsReadable(t *testing.T) {
	t.Parallel()
	var written []Part
	for i := range int64(MaxParts) {
		written = append(written, Part{Offset: 1<<62 + i<<47, Length: 1 << 46})
	}
	want := &tar.Header{Name: "data/f", Size: 1<<63 - 1, ModTime: time.Unix(-13e9, 25e7)}
	var out bytes.Buffer
	_, err := WriteHeader(&out, want, written, false)
	if err != nil {
		t.Fatal(err)
	}
	in := NewReader(&out)
	h, err := in.Next()
	if err != nil {
		t.Fatal(err)
	}
	parts := in.Parts()
	if len(parts) != MaxParts+1 || !h.ModTime.Equal(want.ModTime) {
		t.Errorf("read %d parts and mtime %v, want %d and %v", len(parts), h.ModTime, MaxParts+1, want.ModTime)
	}
}

func FuzzSparseMap(f *testing.F) {
	f.Add("2\n0\n10\n100\n0\n", int64(100))
	f.Add("2\n50\n10\n0\n10\n", int64(100))
	f.Fuzz(func(t *testing.T, text string, size int64) {
		header := make([]byte, BlockSize)
		copy(header[MagicOffset:], Magic)
		blocks := string(header) + text + strings.Repeat("\x00", int(Padding(int64(len(text)))))
		parts, _ := parseMap([]byte(blocks), size)
		end := int64(0)
		for _, p := range parts {
			if p.Offset < end || p.Offset+p.Length < p.Offset || p.Offset+p.Length > size {
				t.Fatalf("parseMap returned overlapping or out-of-range parts %v for a file of %d bytes", parts, size)
			}
			end = p.Offset + p.Length
		}
	})
}
