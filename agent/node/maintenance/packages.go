package maintenance

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxPackages is the number of packages that a node keeps: one of each type for each architecture.
const maxPackages = 4

var checksumPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// errNoSource means that no node sent a package, which may be temporary.
var errNoSource = errors.New("no node sent the package")

func (h *Host) packageDir() string { return filepath.Join(h.cfg.Dir, "packages") }

func (h *Host) packagePath(checksum string) (string, error) {
	if !checksumPattern.MatchString(checksum) {
		return "", fmt.Errorf("invalid checksum %q", checksum)
	}
	return filepath.Join(h.packageDir(), checksum), nil
}

// packages returns the checksums of the stored packages.
func (h *Host) packages() (checksums []string) {
	entries, _ := os.ReadDir(h.packageDir()) // it exists only during an upgrade
	for _, e := range entries {
		if checksumPattern.MatchString(e.Name()) {
			checksums = append(checksums, e.Name())
		}
	}
	return checksums
}

// freeBytes returns the free space on the disk that holds the packages, or 0 if it is unknown.
func (h *Host) freeBytes() int64 {
	var fs unix.Statfs_t
	if unix.Statfs(filepath.Dir(h.cfg.Dir), &fs) != nil {
		return 0
	}
	return int64(fs.Bavail) * fs.Bsize
}

// OpenPackage opens a stored package.
func (h *Host) OpenPackage(checksum string) (io.ReadCloser, error) {
	path, err := h.packagePath(checksum)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}

// StorePackage stores the content of r if it has the given checksum and size.
func (h *Host) StorePackage(checksum string, size int64, r io.Reader) error {
	path, err := h.packagePath(checksum)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(h.packageDir(), 0o700); err != nil {
		return err
	}
	h.prune()
	if free := h.freeBytes(); free/2 < size {
		return fmt.Errorf("not enough disk space for a package of %s: %s is free", bytesize.BinaryWithUnit(size), bytesize.BinaryWithUnit(free))
	}
	return atomicfile.ReplaceShared(path, func(f *os.File) error { return verify(io.TeeReader(io.LimitReader(r, size+1), f), checksum) })
}

// prune deletes the oldest files, which uploads without an upgrade have left, to make room for one
// more.
func (h *Host) prune() {
	entries, _ := os.ReadDir(h.packageDir()) // the write that follows reports a problem
	var files []os.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, f := range files[min(len(files), maxPackages-1):] {
		_ = os.Remove(filepath.Join(h.packageDir(), f.Name())) // retried with the next package
	}
}

func verify(r io.Reader, checksum string) error {
	hash := sha256.New()
	if _, err := io.Copy(hash, r); err != nil {
		return err
	}
	if got := hex.EncodeToString(hash.Sum(nil)); got != checksum {
		return fmt.Errorf("checksum mismatch: got %s, want %s", got, checksum)
	}
	return nil
}

// obtain returns the path of a verified copy of the command's package.
func (h *Host) obtain(ctx context.Context, c *skeinv1.HostCommand) (string, error) {
	path, err := h.packagePath(c.GetSha256())
	if err != nil {
		return "", err
	}
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		if verify(f, c.GetSha256()) == nil {
			return path, nil
		}
		if err := os.Remove(path); err != nil {
			return "", err
		}
	}
	result := errNoSource
	for _, node := range c.GetSources() {
		if node == h.cfg.Name {
			continue
		}
		r, err := h.cfg.Fetch(ctx, node, c.GetSha256())
		if err != nil {
			continue
		}
		source := &sourceReader{Reader: r}
		err = h.StorePackage(c.GetSha256(), c.GetSize(), source)
		r.Close()
		if err == nil {
			return path, nil
		}
		if !source.failed {
			result = fmt.Errorf("copy the package from node %s: %w", node, err)
		}
	}
	return "", result
}

// A sourceReader records whether a transfer broke.
type sourceReader struct {
	io.Reader
	failed bool
}

func (r *sourceReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.failed = err != nil && !errors.Is(err, io.EOF)
	return n, err
}
