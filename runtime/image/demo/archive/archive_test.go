package archive

import (
	"bytes"
	"testing"

	"github.com/skein-dev/skein/internal/testtier"
)

func TestTheSameProgramGivesTheSameArchive(t *testing.T) {
	program := bytes.Repeat([]byte("\x7fELF and more "), testtier.Size(1000, 100_000, 100_000))
	one, err := Build(program, "amd64")
	if err != nil {
		t.Fatal(err)
	}
	two, err := Build(program, "amd64")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(one, two) {
		t.Error("two builds differ")
	}
}
