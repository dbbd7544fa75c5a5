//go:build kernel

package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// listArchive returns the entries of an archive and their contents, as a pushing client does.
func listArchive(t *testing.T, archive []byte) (entries []Entry, data [][]byte) {
	t.Helper()
	r := tar.NewReader(bytes.NewReader(archive))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries, data
		}
		must(t, err)
		e := Entry{Name: h.Name}
		b, err := io.ReadAll(r)
		must(t, err)
		switch h.Typeflag {
		case tar.TypeSymlink, tar.TypeLink:
			e.Link = h.Linkname
			e.Symbolic = h.Typeflag == tar.TypeSymlink
		case tar.TypeReg:
			e.Size = int64(len(b))
			e.Digest = digest.FromBytes(b).String()
			if h.Name == "index.json" || h.Name == "manifest.json" {
				e.Data = b
			}
		}
		entries = append(entries, e)
		data = append(data, b)
	}
}

func TestPushRequestsOnlyMissingBlobs(t *testing.T) {
	t.Parallel()
	base := hello(t)
	app := random(t, "app", 100_000)
	s := open(t, t.TempDir())
	first, _ := simple(t, "base:1", base)
	load(t, s, first)
	stored := map[string]bool{}
	old, _ := listArchive(t, first)
	for _, e := range old {
		stored[e.Digest] = true
	}

	archive, _ := simple(t, "app:1", base, app)
	entries, data := listArchive(t, archive)
	p, err := s.BeginPush(t.Context(), entries)
	must(t, err)
	defer p.Close()
	sent := 0
	for _, i := range p.Missing() {
		if stored[entries[i].Digest] {
			t.Errorf("%s was requested but is already stored", entries[i].Name)
		}
		must(t, p.Receive(i, bytes.NewReader(data[i])))
		sent += len(data[i])
	}
	if sent < 100_000 {
		t.Errorf("the push requested %d bytes, want at least the new layer (%d bytes)", sent, len(app))
	}
	must(t, s.Collect(t.Context())) // the push's lease protects the received blobs
	list, err := p.Finish("other:2")
	must(t, err)
	if len(list) != 1 || list[0].Reference != "other:2" || !s.Has(t.Context(), list[0].Digest) {
		t.Errorf("got %+v, want a complete other:2", list)
	}
	if _, err := s.Mounts(t.Context(), "root", list[0].Digest); err != nil {
		t.Error(err)
	}
	must(t, s.Release(t.Context(), "root"))
}

func TestPushRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	archive, _ := simple(t, "app:1", hello(t), random(t, "app", 1000))
	entries, data := listArchive(t, archive)
	s := open(t, t.TempDir())
	begin := func(change func([]Entry)) (*Push, error) {
		list := slices.Clone(entries)
		change(list)
		return s.BeginPush(t.Context(), list)
	}
	var invalidErr *InvalidError
	for name, change := range map[string]func([]Entry){
		"negative size": func(l []Entry) { l[0].Size = -1 },
		"huge size":     func(l []Entry) { l[0].Size = 1 << 50 },
		"invalid digest": func(l []Entry) {
			l[0].Name = "layer.tar"
			l[0].Digest = "md5:1"
		},
		"long name":       func(l []Entry) { l[0].Name = strings.Repeat("x", 10_000) },
		"digest mismatch": func(l []Entry) { l[0].Name = "blobs/sha256/" + digest.FromString("x").Encoded() },
	} {
		if p, err := begin(change); !errors.As(err, &invalidErr) {
			t.Errorf("%s: got %v, %v; want an InvalidError", name, p, err)
		}
	}
	p, err := begin(func([]Entry) {})
	must(t, err)
	defer p.Close()
	i := p.Missing()[0]
	corrupt := slices.Clone(data[i])
	corrupt[0] ^= 1
	if err := p.Receive(i, bytes.NewReader(corrupt)); !errors.As(err, &invalidErr) {
		t.Errorf("corrupt data: got %v, want an InvalidError", err)
	}
	if err := p.Receive(i, bytes.NewReader(data[i][:1])); err == nil {
		t.Error("truncated data was accepted")
	}
	if err := p.Receive(999, bytes.NewReader(nil)); !errors.As(err, &invalidErr) {
		t.Errorf("unrequested file: got %v, want an InvalidError", err)
	}
	if _, err := p.Finish(""); !errors.As(err, &invalidErr) {
		t.Errorf("incomplete archive: got %v, want an InvalidError", err)
	}
}
