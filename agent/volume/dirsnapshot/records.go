package dirsnapshot

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// These files are in Config.Dir.
const (
	catalogFile = "catalog.json"
	// reserveFile is deleted when the catalog does not fit on the disk. The store frees space only after it has
	// recorded that.
	reserveFile = "reserve"
	treesDir    = "trees"
)

// records stores the catalog.
type records struct {
	dir  string
	step func(string)

	current atomic.Pointer[catalog] // never modified
	mu      sync.Mutex              // held during an update
	encoded []byte                  // current, as it is stored
}

func openRecords(dir string, log *slog.Logger, step func(string)) (*records, error) {
	r := &records{dir: dir, step: step, encoded: []byte("{}")}
	text, err := r.file().Read()
	switch {
	case err == nil:
		r.encoded = bytes.TrimSpace(text)
	case errors.Is(err, dupfile.ErrDamaged): // the leader learns of the loss from Sync
		log.Error("the snapshots of directories are lost", "err", err)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read the list of snapshots of directories: %w", err)
	}

	c, err := decodeCatalog(r.encoded)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.file().Name, err)
	}
	r.current.Store(c)
	return r, nil
}

// file accepts no content without a checksum, because no release has written any.
func (r *records) file() dupfile.File {
	return dupfile.At(filepath.Join(r.dir, catalogFile), func([]byte) bool { return false })
}

func decodeCatalog(text []byte) (*catalog, error) {
	c := &catalog{Trees: map[string]*tree{}}
	return c, json.Unmarshal(text, c)
}

// read returns the catalog, which the caller must not modify.
func (r *records) read() *catalog { return r.current.Load() }

// update calls change with a copy of the catalog, and stores the result durably if that differs.
func (r *records) update(change func(*catalog)) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	c, err := decodeCatalog(r.encoded)
	if err != nil {
		return err
	}
	change(c)
	encoded, err := json.Marshal(c)
	if err != nil || bytes.Equal(encoded, r.encoded) {
		return err
	}

	r.step("write the catalog")
	if err := r.write(encoded); err != nil {
		return fmt.Errorf("write the list of snapshots: %w", err)
	}
	r.encoded = encoded
	r.current.Store(c)
	r.step("use the catalog")
	return nil
}

// whileUnchanged calls use with the catalog, which no update replaces meanwhile.
func (r *records) whileUnchanged(use func(*catalog)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	use(r.read())
}

// makeDirs creates the directories of the store.
func (r *records) makeDirs() error {
	trees := filepath.Join(r.dir, treesDir)
	if _, err := os.Stat(trees); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(trees, 0o700); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(r.dir), atomicfile.SyncDir(filepath.Dir(r.dir)))
}

func (r *records) write(encoded []byte) error {
	if err := r.makeDirs(); err != nil {
		return err
	}

	reserve := filepath.Join(r.dir, reserveFile)
	err := r.file().Write(encoded)
	if isNoSpace(err) && os.Remove(reserve) == nil {
		return r.file().Write(encoded)
	}
	if err == nil {
		const minReserve = 64 << 10
		allocate(reserve, minReserve+3*int64(len(encoded)))
	}
	return err
}

// allocate makes a file take at least size bytes, if the disk has them.
func allocate(path string, size int64) {
	if f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600); err == nil {
		_ = unix.Fallocate(int(f.Fd()), 0, 0, size) // the next update tries again
		f.Close()
	}
}

func isNoSpace(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }
