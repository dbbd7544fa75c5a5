// Package payload owns the programs and images that skeind needs beside itself:
// runc, the resident program, the shim and the demo images. "make payload" builds and compresses them
// into the folder files, which a fresh clone has empty but for a placeholder, so
// that editors, vet and "go install" need no build. What this program does not
// carry is taken from beside it, or from PATH.
package payload

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"

	"github.com/klauspost/compress/zstd"
)

// RuncVersion is that of the runc carried, as go.mod pins it.
const RuncVersion = "1.5.2"

// errNotCarried says that this program was built from a tree in which "make
// payload" never ran, as "go install" does.
var errNotCarried = errors.New("not carried by this build of skeind")

// maxProgram bounds, in bytes, what a program unfolds to.
const maxProgram = 64 << 20

//go:embed all:files
var files embed.FS

const (
	runcFile     = "runc.zst"
	residentFile = "resident.zst"
)

func carries(from fs.FS, name string) bool {
	_, err := fs.Stat(from, "files/"+name)
	return err == nil
}

func read(from fs.FS, name string) ([]byte, error) {
	data, err := fs.ReadFile(from, "files/"+name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNotCarried
	}
	return data, err
}

// unfold returns a program that is carried. Each call unfolds it anew, so that
// nobody holds the memory for longer than it takes to write it.
func unfold(from fs.FS, name string) ([]byte, error) {
	data, err := read(from, name)
	if err != nil {
		return nil, err
	}
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxProgram))
	if err != nil {
		return nil, err
	}
	defer dec.Close()
	program, err := dec.DecodeAll(data, nil)
	if err != nil {
		return nil, fmt.Errorf("unfold the carried %s: %w", name, err)
	}
	return program, nil
}
