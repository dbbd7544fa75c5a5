package volumesource

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

var errTruncated = errors.New("the archive is truncated")

const (
	// maxName is PATH_MAX on Linux.
	maxName = 4096
	// maxWindow limits the memory for decompression, as the zstd program does by default.
	maxWindow = 128 << 20

	hintCreate = `create the archive with "tar -c -C DIRECTORY ."; with "docker run", do not use -t`
)

func readArchiveFile(name string, opt *Options, add addFunc) error {
	file, err := os.Open(name)
	if err != nil {
		return clierr.Unreadable(err)
	}
	defer file.Close()
	return readArchive(file, opt, add)
}

// readArchive reads a tar archive that the user has created.
func readArchive(r io.Reader, opt *Options, add addFunc) error {
	in := &meter{Reader: r, report: opt.Progress}
	if file, ok := r.(*os.File); ok {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			in.total = info.Size()
		}
	}
	started := time.Now()
	plain, err := decompress(bufio.NewReader(in))
	if err != nil {
		return err
	}
	defer plain.Close()
	var recent examples
	var top layout
	strip := stripper{}
	if opt.Strip != nil {
		strip.count = *opt.Strip
	}
	err = readTar(plain, &strip, func(name string, h *tar.Header, content io.Reader) error {
		if h.ModTime.After(started) && !h.ModTime.After(time.Now()) {
			recent.add(fmt.Sprintf("%q", name))
		}
		top.add(name, h)
		top.addBackupFile(name)
		return add(name, h, content)
	})
	if err != nil {
		return err
	}
	if opt.Strip == nil {
		if err := top.check(); err != nil {
			return err
		}
	}
	recent.warn(opt, "the copy may be inconsistent, because files were modified after the import started")
	return nil
}

// decompress detects gzip and zstd.
func decompress(r *bufio.Reader) (io.ReadCloser, error) {
	head, err := r.Peek(4)
	switch {
	case len(head) == 0 && errors.Is(err, io.EOF):
		return nil, clierr.Failed("check the command that creates the archive", "the archive is empty")
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		z, err := gzip.NewReader(r)
		if err != nil {
			return nil, archiveError(err)
		}
		return z, nil
	case bytes.Equal(head, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	}
	return io.NopCloser(r), nil
}

func archiveError(err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errTruncated
	case errors.Is(err, tar.ErrHeader):
		return clierr.Failed(hintCreate, "the source is damaged, or is not a tar archive that is plain or compressed with gzip or zstd")
	}
	return err
}

// noEOF reports the end of its input as an error. Package tar would otherwise accept an archive that
// is cut between two files.
type noEOF struct{ r *bufio.Reader }

func (n noEOF) Read(b []byte) (int, error) {
	count, err := n.r.Read(b)
	if errors.Is(err, io.EOF) {
		err = errTruncated
	}
	return count, err
}

// readTar passes the entries of an uncompressed archive to add, and then reads r to its end.
func readTar(r io.Reader, strip *stripper, add addFunc) error {
	buffered := bufio.NewReaderSize(r, 64<<10)
	for entries := tar.NewReader(noEOF{buffered}); ; {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return readPadding(buffered)
		}
		if err == nil {
			err = addEntry(h, entries, strip, add)
		}
		if err != nil {
			return archiveError(err)
		}
	}
}

func addEntry(h *tar.Header, content io.Reader, strip *stripper, add addFunc) error {
	const volumeLabel = 'V'
	switch h.Typeflag {
	case tar.TypeXGlobalHeader, volumeLabel:
		return nil
	case tar.TypeGNUSparse, tar.TypeCont:
		h.Typeflag = tar.TypeReg
	}
	name, err := strip.name(h.Name, h.Typeflag == tar.TypeDir)
	if err == nil && h.Typeflag == tar.TypeLink {
		h.Linkname, err = strip.name(h.Linkname, false)
	}
	if err != nil || name == "" {
		return err
	}
	return add(name, h, content)
}

// readPadding reads what follows the end of an archive, which also verifies the checksum of a
// compressed stream.
func readPadding(r io.ByteReader) error {
	for {
		switch b, err := r.ReadByte(); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return archiveError(err)
		case b != 0:
			return clierr.Failed(hintCreate, "more data follows the end of the archive")
		}
	}
}

// A stripper turns the names in an archive into names in the volume.
type stripper struct {
	count  int      // number of leading elements to remove; as in tar, "." is an element
	prefix []string // the elements that were removed so far
}

// name returns "" for a directory above the volume's root. Like tar, it ignores leading slashes.
// Unlike tar, it rejects a name that would be dropped, or merged with the contents of another
// directory.
func (s *stripper) name(stored string, isDir bool) (string, error) {
	elements := strings.FieldsFunc(stored, func(r rune) bool { return r == '/' })
	switch {
	case len(stored) > maxName:
		return "", fmt.Errorf("the name %.80q is longer than %d bytes", stored, maxName)
	case slices.Contains(elements, ".."):
		return "", clierr.Failed(hintCreate, "the name %q in the archive leads outside the volume", stored)
	}
	prefix := elements[:min(s.count, len(elements))]
	shared := min(len(prefix), len(s.prefix))
	if !slices.Equal(prefix[:shared], s.prefix[:shared]) || s.count > 0 && len(elements) <= s.count && !isDir {
		return "", clierr.Failed("use a lower number", "--strip-components %d does not fit the name %q: all files must be in one directory", s.count, stored)
	}
	if len(prefix) > len(s.prefix) {
		s.prefix = prefix
	}
	if len(elements) < s.count {
		return "", nil
	}
	return path.Clean("./" + strings.Join(elements[s.count:], "/")), nil
}

// A layout detects an archive that has all its files in one directory, as "docker cp" creates it.
// That directory may be the volume itself or a directory in the volume.
type layout struct {
	dir   string // the deepest directory that contains every entry
	begun bool

	first   string // the name of the first entry
	hasSums bool
}

// addBackupFile notes the entries by which an archive of "skein volume backup" is recognized.
func (l *layout) addBackupFile(name string) {
	l.first = cmp.Or(l.first, name)
	l.hasSums = l.hasSums || name == "SHA256SUMS"
}

func (l *layout) isBackup() bool {
	isGroup := l.first == "group.json"
	isVolume := l.first == "volume.json" && l.hasSums
	return isGroup || isVolume
}

func (l *layout) add(name string, h *tar.Header) {
	if h.Typeflag != tar.TypeDir {
		name = path.Dir(name)
	}
	if !l.begun {
		l.dir = name
		l.begun = true
	}
	for l.dir != "." && name != l.dir && !strings.HasPrefix(name, l.dir+"/") {
		l.dir = path.Dir(l.dir)
	}
}

func (l *layout) check() error {
	if l.isBackup() {
		return clierr.Failed(`use "skein volume restore" instead; to import the archive as it is, add --strip-components 0`,
			`the archive looks like a backup from "skein volume backup"`)
	}
	if !l.begun || l.dir == "." {
		return nil
	}
	return clierr.Failed(fmt.Sprintf("add --strip-components %d to import the contents of that directory, or --strip-components 0 to keep the directory", strings.Count(l.dir, "/")+1),
		"all files of the archive are in the directory %q", l.dir)
}
