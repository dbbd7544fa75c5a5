// Package tarcopy has the parts of "skein cp" that the CLI and the node share: the limits and
// extensions of the tar stream, and the reading and writing of file contents.
//
// The CLI and the node each have their own code for walking directories and handling links, because
// they face different threats. The node reads files that a container can swap at any time, and the
// CLI unpacks an untrusted stream. Package tartree has the code that keeps owners and attributes.
package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// Limits of one stream. They are needed because a container can present an endless directory tree.
const (
	MaxEntries = 1 << 20
	MaxDepth   = 256  // nested directories
	MaxName    = 4095 // bytes of a path
)

// RecordLink is the PAX record of a hard link. Its value is the name of an earlier entry. The
// file's content follows anyway, for readers that do not know the record.
const RecordLink = "SKEIN.link"

const (
	maxPseudoSize = 4 << 10 // the largest size that files in /proc and /sys report
	maxPseudoRead = 1 << 20
)

// Content returns a reader for the file that h describes. Files in /proc and /sys report a wrong
// size, so Content reads small files first and corrects h.Size. It reads at most 1 MiB of such a
// file, and reports whether it reached that limit.
func Content(h *tar.Header, f io.Reader) (r io.Reader, truncated bool, err error) {
	if h.Size > maxPseudoSize {
		return f, false, nil
	}
	data, err := io.ReadAll(io.LimitReader(f, maxPseudoRead))
	if err != nil {
		return nil, false, err
	}
	h.Size = int64(len(data))
	return bytes.NewReader(data), len(data) == maxPseudoRead, nil
}

// Rename replaces the first element of a clean, slash-separated name. If first is empty, it
// returns name.
func Rename(name, first string) string {
	if first == "" {
		return name
	}
	_, rest, _ := strings.Cut(name, "/")
	return path.Join(first, rest)
}

// perm returns the permissions of an entry. It drops the setuid, setgid and sticky bits, because
// the copy has a different owner than the original.
func perm(h *tar.Header) fs.FileMode { return h.FileInfo().Mode().Perm() }

// WriteFile writes an entry's content to the empty file f, sets its permissions and closes it.
// Blocks of zeroes become holes.
func WriteFile(f *os.File, h *tar.Header, content io.Reader) error {
	return errors.Join(writeSparse(f, content), f.Chmod(perm(h)), f.Close())
}

var zeroes [32 << 10]byte

func writeSparse(f *os.File, r io.Reader) error {
	block := make([]byte, len(zeroes))
	for offset := int64(0); ; {
		n, err := io.ReadFull(r, block)
		if err := writeUnlessZero(f, block[:n], offset); err != nil {
			return err
		}
		offset += int64(n)
		if errors.Is(err, io.EOF) {
			return f.Truncate(offset)
		}
		// After a short block, read again: the next read returns io.EOF at the end of the content,
		// and another error if the stream was truncated.
		if err != nil && (!errors.Is(err, io.ErrUnexpectedEOF) || n == 0) {
			return err
		}
	}
}

// writeUnlessZero writes a block that is not larger than zeroes, or leaves a hole for it.
func writeUnlessZero(f *os.File, block []byte, offset int64) error {
	if bytes.Equal(block, zeroes[:len(block)]) {
		return nil
	}
	_, err := f.WriteAt(block, offset)
	return err
}

// Dirs creates directories and defers setting their permissions and times, since unpacking into
// a directory needs write access and changes its time. The zero value is ready to use.
type Dirs struct{ created []tar.Header }

// Create creates a directory, unless it exists. It leaves the root itself unchanged.
func (d *Dirs) Create(root *os.Root, name string, h *tar.Header) error {
	if name == "." {
		return nil
	}
	if err := root.Mkdir(name, 0o700|perm(h)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	d.created = append(d.created, tar.Header{Name: name, Mode: h.Mode, ModTime: h.ModTime})
	return nil
}

// Finish sets the permissions and times of the directories, innermost first.
func (d *Dirs) Finish(root *os.Root, chmod func(name string, mode fs.FileMode) error) error {
	var errs []error
	for _, h := range slices.Backward(d.created) {
		errs = append(errs, chmod(h.Name, perm(&h)), SetModTime(root, h.Name, h.ModTime))
	}
	return errors.Join(errs...)
}
