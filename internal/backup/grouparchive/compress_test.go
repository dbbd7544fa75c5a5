package grouparchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/zstd"
)

func TestCompressRestoresFrames(t *testing.T) {
	t.Parallel()
	index := Index{Format: format, Main: Member{Claim: "shop/data"}, Others: []Member{{Claim: "shop/wal"}, {Claim: "shop/" + strings.Repeat("x", 200)}}}
	archives := map[string][]byte{}
	var file bytes.Buffer
	err := Write(&file, index, func(m Member, w io.Writer) error {
		var archive bytes.Buffer
		writeFrame(&archive, func(t *tar.Writer) error { return writeEntry(t, volumeFile, []byte(m.Claim), m.Moment) })
		archives[m.Claim] = archive.Bytes()
		_, err := w.Write(archive.Bytes())
		return err
	})
	z, _ := zstd.NewReader(nil)
	defer z.Close()
	plain, _ := z.DecodeAll(file.Bytes(), nil)
	file.Reset()
	if err := errors.Join(err, Compress(&file, bytes.NewReader(plain))); err != nil {
		t.Fatal(err)
	}
	r, err := NewReader(&file)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range index.Members() {
		archive, err := r.Open(m)
		if err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(archive)
		got, err := z.DecodeAll(data, nil)
		if want, _ := z.DecodeAll(archives[m.Claim], nil); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the archive of %s differs: %v", m.Claim, err)
		}
	}
	failure := errors.New("read error")
	for n := 0; n <= len(plain); n += 256 {
		if err := Compress(io.Discard, io.MultiReader(bytes.NewReader(plain[:n]), iotest.ErrReader(failure))); !errors.Is(err, failure) {
			t.Errorf("Compress() with an error after %d bytes = %v", n, err)
		}
	}
}
