// Package volumearchive writes files in the format of a volume backup, so that the cluster can fill
// a volume from them in the same atomic way as it restores one. docs/reference/backups.md describes
// the format.
package volumearchive

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// About is the metadata of an archive.
type About struct {
	Claim  string    `json:"claim"` // the claim that was saved, as namespace/name; empty for an import
	Moment time.Time `json:"moment"`
	// Size and Manifest describe the claim to create if it does not exist.
	Size     string          `json:"size"`
	Manifest json.RawMessage `json:"manifest,omitempty"`
}

const (
	dataDir   = "data"
	blockSize = 4 << 10
)

// format is the version of the format in which holes take no space.
const format = 2

// A Writer writes one archive. The cluster rejects the archive unless Close has succeeded.
type Writer struct {
	packed  *zstd.Encoder
	out     *tar.Writer
	moment  time.Time
	entries map[string]entry // by name in the volume
	buffer  []byte
	files   int
	used    int64

	// Limit, if positive, is the disk space in bytes that the files may need.
	Limit int64
}

type entry struct {
	kind    byte
	sum     [sha256.Size]byte // of a regular file
	sparse  bool              // sum is a sparsetar.Checksum
	special *tar.Header       // of a symbolic link, pipe or device
}

// ErrTooLarge means that the files exceed Writer.Limit.
var ErrTooLarge = errors.New("the files do not fit in the volume")

// NewWriter starts an archive.
func NewWriter(to io.Writer, about About) (*Writer, error) {
	packed, err := zstd.NewWriter(to, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	about.Moment = about.Moment.UTC()
	w := &Writer{packed: packed, out: tar.NewWriter(packed), moment: about.Moment, entries: map[string]entry{}, buffer: make([]byte, 64*blockSize)}

	text, err := json.Marshal(struct {
		Format int `json:"format"`
		About
	}{format, about})
	if err != nil {
		return nil, err
	}
	if err := w.beginList("volume.json", len(text)); err != nil {
		return nil, err
	}
	_, err = w.out.Write(text)
	return w, err
}

func (w *Writer) beginList(name string, size int) error {
	return w.out.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(size), ModTime: w.moment, Format: tar.FormatPAX})
}

// Files returns the number of entries so far, excluding directories.
func (w *Writer) Files() int { return w.files }

// Add writes one entry with the numeric owner, mode, time and extended attributes of h. name and
// the target of a hard link are clean paths below the volume's root, which is ".". Add creates
// missing parent directories. A file replaces an earlier file of the same name, as in tar.
func (w *Writer) Add(name string, h *tar.Header, content io.Reader) error {
	if err := w.prepare(name, h.Typeflag == tar.TypeDir); err != nil {
		return err
	}
	out := storedHeader(name, h)
	e := entry{kind: h.Typeflag}
	switch h.Typeflag {
	case tar.TypeDir:
		out.Name += "/"
		w.used += blockSize
	case tar.TypeReg:
		out.Size = h.Size
	case tar.TypeLink:
		target, ok := w.entries[h.Linkname]
		switch {
		case !ok || target.kind == tar.TypeDir:
			return fmt.Errorf("%q is a hard link to %q, which is not an earlier file", name, h.Linkname)
		case h.Linkname == name:
			return nil
		case target.special != nil: // the format has hard links only between regular files
			return w.Add(name, target.special, nil)
		}
		out.Linkname = path.Join(dataDir, h.Linkname) //nolint:gosec // G305: the target is an earlier entry
		e = target
	case tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		out.Linkname = h.Linkname
		out.Devmajor = h.Devmajor
		out.Devminor = h.Devminor
		e.special = out
	default:
		return fmt.Errorf("%q has the unsupported type %q", name, h.Typeflag)
	}
	if h.Typeflag == tar.TypeReg {
		if err := w.addRegular(&e, out, content); err != nil {
			return fmt.Errorf("copy %q: %w", name, err)
		}
	} else if err := w.out.WriteHeader(out); err != nil {
		return fmt.Errorf("add %q: %w", name, err)
	}

	w.entries[name] = e
	if h.Typeflag != tar.TypeDir {
		w.files++
	}
	return nil
}

func storedHeader(name string, h *tar.Header) *tar.Header {
	out := &tar.Header{
		Name: path.Join(dataDir, name), Typeflag: h.Typeflag, Mode: h.Mode & 0o7777, Uid: h.Uid, Gid: h.Gid, ModTime: h.ModTime,
		PAXRecords: maps.Clone(h.PAXRecords), Format: tar.FormatPAX,
	}
	maps.DeleteFunc(out.PAXRecords, func(key, _ string) bool { return !strings.HasPrefix(key, tartree.AttributePrefix) })
	return out
}

// prepare checks that name may be created, and adds its missing parents.
func (w *Writer) prepare(name string, isDir bool) error {
	if name != path.Clean(name) || path.IsAbs(name) || name == ".." || strings.HasPrefix(name, "../") || strings.Contains(name, "\x00") {
		return fmt.Errorf("%q leads outside the volume", name)
	}
	if old, ok := w.entries[name]; ok && (old.kind == tar.TypeDir) != isDir || name == "." && !isDir {
		return fmt.Errorf("%q is both a file and a directory", name)
	}
	if name == "." {
		return nil
	}
	dir := path.Dir(name)
	switch parent, ok := w.entries[dir]; {
	case !ok && dir == ".": // any user may write to a new volume
		return w.Add(dir, &tar.Header{Typeflag: tar.TypeDir, Mode: 0o777, ModTime: w.moment}, nil)
	case !ok:
		return w.Add(dir, &tar.Header{Typeflag: tar.TypeDir, Mode: 0o755, ModTime: w.moment}, nil)
	case parent.kind == tar.TypeSymlink:
		return fmt.Errorf("%q is behind the symbolic link %q, which could lead outside the volume", name, dir)
	case parent.kind != tar.TypeDir:
		return fmt.Errorf("%q is both a file and a directory", dir)
	}
	return nil
}

var zeros [blockSize]byte

// addRegular writes a regular file, and sets its checksum.
func (w *Writer) addRegular(e *entry, h *tar.Header, content io.Reader) error {
	if file, ok := content.(SparseFile); ok && h.Size >= minHoles {
		parts, err := file.DataParts(h.Size)
		if err != nil {
			return err
		}
		if h.Size-sparsetar.DataBytes(parts) >= minHoles {
			return w.addSparse(e, h, file, parts)
		}
	}

	if err := w.out.WriteHeader(h); err != nil {
		return err
	}
	hash := sha256.New()
	err := w.copy(w.out, content, h.Size, func(chunk []byte) { hash.Write(chunk) })
	hash.Sum(e.sum[:0])
	return err
}

// copy writes data of a file, and passes it to sum. Blocks of zeros become holes in the volume, so
// they do not count against the limit.
func (w *Writer) copy(to io.Writer, content io.Reader, size int64, sum func(chunk []byte)) error {
	for size > 0 {
		chunk := w.buffer[:min(size, int64(len(w.buffer)))]
		if _, err := io.ReadFull(content, chunk); errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if err != nil {
			return err
		}
		for block := range slices.Chunk(chunk, blockSize) {
			if !bytes.Equal(block, zeros[:len(block)]) {
				w.used += blockSize
			}
		}
		if w.Limit > 0 && w.used > w.Limit {
			return ErrTooLarge
		}
		if _, err := to.Write(chunk); err != nil {
			return err
		}
		sum(chunk)
		size -= int64(len(chunk))
	}
	return nil
}

var escapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`)

// sumLine returns a line as sha256sum prints it.
func (w *Writer) sumLine(name string) string {
	line := fmt.Sprintf("%x  %s/%s\n", w.entries[name].sum, dataDir, escapes.Replace(name))
	if strings.ContainsAny(name, "\\\n\r") {
		return `\` + line
	}
	return line
}

// Close completes the archive with the checksums of its files.
func (w *Writer) Close() error {
	var plain, sparse []string
	for _, name := range slices.Sorted(maps.Keys(w.entries)) {
		switch e := w.entries[name]; {
		case e.sparse:
			sparse = append(sparse, name)
		case e.kind == tar.TypeReg:
			plain = append(plain, name)
		}
	}

	if len(sparse) > 0 {
		if err := w.writeSums(sparsetar.SumsFile, sparse); err != nil {
			return err
		}
	}
	if err := w.writeSums("SHA256SUMS", plain); err != nil {
		return err
	}
	if err := w.out.Close(); err != nil {
		return err
	}
	return w.packed.Close()
}

func (w *Writer) writeSums(list string, names []string) error {
	size := 0
	for _, name := range names {
		size += len(w.sumLine(name))
	}
	if err := w.beginList(list, size); err != nil {
		return err
	}
	for _, name := range names {
		if _, err := io.WriteString(w.out, w.sumLine(name)); err != nil {
			return err
		}
	}
	return nil
}
