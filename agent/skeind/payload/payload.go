// Package payload provides the programs and images that skeind needs: runc, the resident program,
// the shim and the demo images. "make payload" builds them and compresses them into the "files"
// directory. In a fresh clone, that directory contains only a placeholder, so that editors, vet and
// "go install" work without a build. If a program is not embedded, the package searches for it next
// to skeind and in PATH.
package payload

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"

	"github.com/klauspost/compress/zstd"
)

// RuncVersion is the version of the embedded runc. It must match go.mod.
const RuncVersion = "1.5.2"

// errNotEmbedded means that this binary was built without "make payload", as with "go install".
var errNotEmbedded = errors.New("not embedded in this build of skeind")

// maxProgram is the maximum decompressed size of a program, in bytes.
const maxProgram = 64 << 20

//go:embed all:files
var files embed.FS

const (
	runcFile     = "runc.zst"
	residentFile = "resident.zst"
)

func contains(fsys fs.FS, name string) bool {
	_, err := fs.Stat(fsys, "files/"+name)
	return err == nil
}

func read(fsys fs.FS, name string) ([]byte, error) {
	data, err := fs.ReadFile(fsys, "files/"+name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNotEmbedded
	}
	return data, err
}

// decompress returns an embedded program. The result is not cached, so that its memory is freed as
// soon as the caller has written it out.
func decompress(fsys fs.FS, name string) ([]byte, error) {
	data, err := read(fsys, name)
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
		return nil, fmt.Errorf("decompress the embedded %s: %w", name, err)
	}
	return program, nil
}
