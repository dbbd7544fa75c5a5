package archive

import (
	"bytes"
	"testing"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestBuildIsReproducible(t *testing.T) {
	program := bytes.Repeat([]byte("\x7fELF and more "), testtier.Size(1000, 100_000, 100_000))
	first, err := Build(program, "amd64")
	if err != nil {
		t.Fatal(err)
	}
	second, err := Build(program, "amd64")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(first, second) {
		t.Error("two builds differ")
	}
}
