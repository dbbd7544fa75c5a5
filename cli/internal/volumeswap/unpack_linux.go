package volumeswap

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// dataDir is the directory of a volume archive that has the files.
const dataDir = "data"

const bufferSize = 256 << 10

// Unpack writes the files of a volume archive into an empty directory, with their numeric owners, modes,
// times, links, holes and extended attributes. It reads the archive to its end. warn receives each kind
// of attribute that the file system cannot store.
func Unpack(archive io.Reader, dir string, warn func(string)) error {
	plain, err := zstd.NewReader(archive, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer plain.Close()

	attributes := &attributeSetter{warn: warn, warned: map[string]bool{}}
	tree, err := tartree.NewUnpacker(dir, tartree.Options{
		Limit: math.MaxInt64, SetAttributes: attributes.set,
		Notice: func(format string, args ...any) { warn(fmt.Sprintf(format, args...)) },
	})
	if err != nil {
		return err
	}
	defer tree.Close()

	if err := addAll(tree, sparsetar.NewReader(bufio.NewReaderSize(plain, bufferSize))); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, plain); err != nil {
		return err
	}
	return tree.FinishDirs()
}

func addAll(tree *tartree.Unpacker, in *sparsetar.Reader) error {
	buf := make([]byte, bufferSize)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if first, _, _ := strings.Cut(h.Name, "/"); first != dataDir {
			continue // the metadata and the checksums
		}

		if err := add(tree, h, in, buf); err != nil {
			return fmt.Errorf("write %.200q: %w", strings.TrimPrefix(h.Name, dataDir+"/"), err)
		}
	}
}

func add(tree *tartree.Unpacker, h *tar.Header, in *sparsetar.Reader, buf []byte) error {
	name, err := volumeName(h.Name)
	if err != nil {
		return err
	}

	switch h.Typeflag {
	case tar.TypeReg:
		if err := tree.Create(name); err != nil {
			return err
		}
		if err := in.CopyParts(buf, tree.Write); err != nil {
			return err
		}
		return tree.FinishFile(h)
	case tar.TypeLink:
		target, err := volumeName(h.Linkname)
		if err != nil {
			return err
		}
		return tree.Link(name, target)
	}
	return tree.Add(name, h)
}

// volumeName returns the path of an entry in the volume, whose root is ".".
func volumeName(entry string) (string, error) {
	entry = strings.TrimSuffix(entry, "/")
	if entry == dataDir {
		return ".", nil
	}
	name, ok := strings.CutPrefix(entry, dataDir+"/")
	if !ok || path.Clean(entry) != entry {
		return "", errors.New("invalid name")
	}
	return name, nil
}

// An attributeSetter sets extended attributes, except for those that belong to the node.
type attributeSetter struct {
	warn   func(string)
	warned map[string]bool // by attribute
}

func (s *attributeSetter) set(file, _ string, h *tar.Header) error {
	for name, value := range tartree.Attributes(h) {
		belongsToNode := strings.HasPrefix(name, "trusted.skein.") || name == "security.selinux"
		if belongsToNode {
			continue
		}

		err := unix.Lsetxattr(file, name, []byte(value), 0)
		controlsAccess := name == "security.capability" || strings.HasPrefix(name, "system.")
		switch {
		case err == nil:
		case controlsAccess || !errors.Is(err, unix.ENOTSUP):
			return fmt.Errorf("set extended attribute %q: %w", name, err)
		case !s.warned[name]:
			s.warned[name] = true
			s.warn(fmt.Sprintf("the file system cannot store extended attribute %q", name))
		}
	}
	return nil
}
