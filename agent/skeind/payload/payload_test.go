package payload

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/klauspost/compress/zstd"
)

func TestRuncVersionMatchesGoMod(t *testing.T) {
	t.Parallel()
	mod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if want := "github.com/opencontainers/runc v" + RuncVersion; !strings.Contains(string(mod), want) {
		t.Errorf("go.mod does not contain %q; update RuncVersion", want)
	}
}

func TestGoModAllowsGoInstall(t *testing.T) {
	t.Parallel()
	mod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(mod)) {
		if word, _, _ := strings.Cut(strings.TrimSpace(line), " "); word == "replace" || word == "exclude" {
			t.Errorf(`go.mod contains %q, which "go install" rejects`, strings.TrimSpace(line))
		}
	}
}

func TestDecompress(t *testing.T) {
	t.Parallel()
	program := bytes.Repeat([]byte("\x7fELF and the rest"), 10_000)
	enc, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	tree := fstest.MapFS{"files/runc.zst": {Data: enc.EncodeAll(program, nil)}}
	got, err := decompress(tree, "runc.zst")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, program) {
		t.Errorf("got %d bytes, want the original %d", len(got), len(program))
	}
}

func TestDecompressCorruptData(t *testing.T) {
	t.Parallel()
	tree := fstest.MapFS{"files/runc.zst": {Data: []byte("no zstd at all")}}
	if _, err := decompress(tree, "runc.zst"); err == nil || !strings.Contains(err.Error(), "runc.zst") {
		t.Errorf("got error %v, want one that names the file", err)
	}
}

func TestEmptyPayload(t *testing.T) {
	t.Parallel()
	tree := fstest.MapFS{"files/.placeholder": {}}
	_, err := decompress(tree, "skeeper.zst")
	if !errors.Is(err, errNotEmbedded) || contains(tree, "skeeper.zst") {
		t.Errorf("got error %v, want %v", err, errNotEmbedded)
	}
}
