// Package dupfile stores small, irreplaceable files twice, so that one damaged disk block loses
// nothing.
//
// A file and its duplicate have the same bytes: the content, followed by a checksum. The checksum is
// encoded as white space, which the readers of JSON, PEM and numbers in earlier releases ignore. Those
// releases write the file without a checksum and leave the duplicate alone. A file without a checksum
// is therefore current if its content is valid.
package dupfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Suffix is appended to a file's name to name its duplicate.
const Suffix = ".dup"

// ErrDamaged means that neither a file nor its duplicate is intact.
var ErrDamaged = errors.New("the file is damaged and has no intact duplicate")

// A Dir holds files.
type Dir interface {
	// ReadFile returns fs.ErrNotExist if the file does not exist.
	ReadFile(name string) ([]byte, error)
	// WriteFile replaces a file atomically and durably.
	WriteFile(name string, data []byte) error
	// Remove deletes a file durably, if it exists.
	Remove(name string) error
}

// A File is a file with a duplicate. It can only be deleted together with its directory, because the
// duplicate would replace it. Write and Repair must not be called concurrently for the same file.
type File struct {
	Dir  Dir
	Name string
	// Valid reports whether content without a checksum is well formed.
	Valid func(content []byte) bool
	// Bare omits the checksum from the file itself, for binary content that Valid verifies completely.
	Bare bool
}

// At returns the File at a path.
func At(path string, valid func(content []byte) bool) File {
	return File{Dir: Paths{}, Name: path, Valid: valid}
}

// Read returns the content of the file, or of its duplicate if the file is missing or damaged. It
// changes nothing. The error is fs.ErrNotExist only if neither exists.
func (f File) Read() ([]byte, error) {
	content, _, err := f.read()
	return content, err
}

// read is like Read, and also returns what is wrong with the file if it used the duplicate.
func (f File) read() (content []byte, damage, err error) {
	content, damage = f.readFile()
	if !isDamage(damage) {
		return content, nil, damage
	}

	content, err = f.readDuplicate()
	switch {
	case !isDamage(err):
		return content, damage, err
	case errors.Is(damage, fs.ErrNotExist) && errors.Is(err, fs.ErrNotExist):
		return nil, nil, damage
	}
	return nil, nil, fmt.Errorf("%s: %w", f.Name, ErrDamaged)
}

func (f File) readFile() ([]byte, error) {
	data, err := f.Dir.ReadFile(f.Name)
	if err != nil {
		return nil, err
	}

	if content, err := Verify(data); !f.Bare && !errors.Is(err, ErrNoChecksum) {
		return content, err
	}
	if !f.Valid(data) {
		return nil, errMalformed
	}
	return data, nil
}

func (f File) readDuplicate() ([]byte, error) {
	data, err := f.Dir.ReadFile(f.Name + Suffix)
	if err != nil {
		return nil, err
	}
	return Verify(data)
}

var errMalformed = errors.New("the content is malformed")

// isDamage distinguishes a lost file from a failure to read it, such as too many open files. File
// systems report their own corrupt metadata as EBADMSG or EUCLEAN.
func isDamage(err error) bool {
	for _, damage := range []error{fs.ErrNotExist, ErrChecksum, ErrNoChecksum, errMalformed, unix.EIO, unix.EBADMSG, unix.EUCLEAN} {
		if errors.Is(err, damage) {
			return true
		}
	}
	return false
}

// Write replaces the file and its duplicate durably. If only the duplicate cannot be written, as on a
// full disk, Write deletes the outdated one and succeeds.
func (f File) Write(content []byte) error {
	if err := f.Dir.WriteFile(f.Name, f.encode(content)); err != nil {
		return err
	}

	err := f.Dir.WriteFile(f.Name+Suffix, Append(content))
	if err != nil && f.Dir.Remove(f.Name+Suffix) != nil {
		return err
	}
	return nil
}

func (f File) encode(content []byte) []byte {
	if f.Bare {
		return content
	}
	return Append(content)
}

// Repair rewrites the file and its duplicate, unless both are intact and equal. It logs damage and
// failed writes, because the caller can continue with Read.
func (f File) Repair(log *slog.Logger) {
	content, damage, err := f.read()
	if err != nil {
		return // Read reports it
	}

	if f.holds(f.Name, f.encode(content)) && f.holds(f.Name+Suffix, Append(content)) {
		return
	}

	if err := f.Write(content); err != nil {
		log.Warn("cannot rewrite a file and its duplicate", "file", f.Name, "err", err)
		return
	}
	if damage != nil {
		log.Warn("repaired a damaged file from its duplicate", "file", f.Name, "damage", damage)
	}
}

func (f File) holds(name string, want []byte) bool {
	got, err := f.Dir.ReadFile(name)
	return err == nil && bytes.Equal(got, want)
}

// Paths is the Dir whose names are paths in the host's file system.
type Paths struct{}

func (Paths) ReadFile(path string) ([]byte, error) { return os.ReadFile(path) }

func (Paths) WriteFile(path string, data []byte) error { return atomicfile.Write(path, data) }

func (Paths) Remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}
