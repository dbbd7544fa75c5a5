package extract

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract/extracttest"
)

// A countingStore counts what is requested from it, whether or not the caller reads all of it.
type countingStore struct {
	clusterbackup.Dir
	bytes, requests atomic.Int64

	limited atomic.Bool
	limit   atomic.Int64 // if limited, reads fail after this many bytes
}

func (s *countingStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return s.OpenRange(ctx, name, 0, 1<<40)
}

func (s *countingStore) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if info, err := os.Stat(filepath.Join(string(s.Dir), name)); err == nil {
		s.bytes.Add(min(length, info.Size()-offset))
	}
	s.requests.Add(1)
	r, err := s.Dir.OpenRange(ctx, name, offset, length)
	if err != nil || !s.limited.Load() {
		return r, err
	}
	return limitedReader{r, &s.limit}, nil
}

var errConnection = fmt.Errorf("the connection was closed: %w", io.ErrUnexpectedEOF)

type limitedReader struct {
	io.ReadCloser
	left *atomic.Int64
}

func (r limitedReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if r.left.Add(-int64(n)) < 0 {
		return 0, errConnection
	}
	return n, err
}

// A fixture is a group of the claims data and wal, and a store for its backups.
type fixture struct {
	*testing.T
	group    extracttest.Group
	identity *age.X25519Identity
	store    *countingStore
	record   *clusterbackup.Record // of the last backup
	notices  []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, store: &countingStore{Dir: clusterbackup.Dir(t.TempDir())}}
	var err error
	f.identity, err = age.GenerateX25519Identity()
	f.must(err)
	f.group = extracttest.Group{Dir: t.TempDir(), Claims: []string{"data", "wal"}, Recipient: f.identity.Recipient()}
	for _, claim := range f.group.Claims {
		f.must(os.MkdirAll(f.path(claim, ""), 0o755))
	}
	return f
}

// forEachKind runs a test for each kind of backup.
func forEachKind(t *testing.T, test func(*fixture, extracttest.Kind)) {
	for _, kind := range extracttest.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(newFixture(t), kind)
		})
	}
}

func (f *fixture) must(errs ...error) {
	f.Helper()
	if err := errors.Join(errs...); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) path(claim, name string) string {
	return filepath.Join(f.group.Dir, claim, "data", name)
}

// writeAt writes to a file, and creates it and its directory if necessary.
func writeAt(path string, offset int64, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, offset)
	return errors.Join(err, file.Close())
}

func write(path, text string) error { return writeAt(path, 0, []byte(text)) }

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func (f *fixture) backUp(kind extracttest.Kind) {
	f.Helper()
	var err error
	f.record, err = f.group.BackUp(f.Context(), f.store, kind)
	f.must(err)
}

func (f *fixture) open() (*clusterbackup.Backup, clusterbackup.Part) {
	f.Helper()
	b, err := clusterbackup.Open(f.Context(), f.store, f.record, []age.Identity{f.identity})
	f.must(err)
	return b, b.Contents.Of(clusterbackup.Volumes)[0]
}

// extract resets the counters and the notices, and extracts from the last backup.
func (f *fixture) extract(claim string, req Request) (*Result, error) {
	f.Helper()
	f.store.bytes.Store(0)
	f.store.requests.Store(0)
	f.notices = nil
	req.Notice = func(text string) { f.notices = append(f.notices, text) }

	b, part := f.open()
	v, err := Open(f.Context(), b, part, claim)
	if err != nil {
		return nil, err
	}
	return v.Extract(f.Context(), req)
}

// mustExtract returns the name of a new copy of a path.
func (f *fixture) mustExtract(claim, path string) string {
	f.Helper()
	to := filepath.Join(f.TempDir(), "copy")
	_, err := f.extract(claim, Request{Path: path, To: to})
	f.must(err)
	return to
}

// describe returns the type, mode, time and content of each file. A hard link is described by the
// first name of its file.
func (f *fixture) describe(root string) map[string]string {
	f.Helper()
	files := map[string]string{}
	inodes := map[uint64]string{}
	f.must(filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		name := path[len(root):]
		inode := info.Sys().(*syscall.Stat_t).Ino

		switch first, linked := inodes[inode]; {
		case linked:
			files[name] = "same as " + first
		case info.Mode().IsRegular():
			var data []byte
			data, err = os.ReadFile(path)
			files[name] = fmt.Sprintf("%v %v %d %x", info.Mode(), info.ModTime(), len(data), sha256.Sum256(data))
			inodes[inode] = name
		case info.IsDir():
			files[name] = fmt.Sprintf("%v %v", info.Mode(), info.ModTime())
		default:
			files[name], err = os.Readlink(path)
		}
		return err
	}))
	return files
}

// contents returns the text of each regular file, and "-> TARGET" for each symbolic link.
func (f *fixture) contents(root string) map[string]string {
	f.Helper()
	files := map[string]string{}
	f.must(filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name := path[len(root)+1:]
		if target, err := os.Readlink(path); err == nil {
			files[name] = "-> " + target
			return nil
		}
		data, err := os.ReadFile(path)
		files[name] = string(data)
		return err
	}))
	return files
}

func (f *fixture) mustBeEmpty(dir string) {
	f.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		f.Errorf("the destination has %v (%v), want nothing", entries, err)
	}
}
