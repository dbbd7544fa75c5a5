package clusterbackup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// A memStore is a Store in memory. Its clock advances by a second for each write.
type memStore struct {
	mu       sync.Mutex
	files    map[string]memFile
	now      time.Time
	capacity int64 // 0 means unlimited
	read     int64 // bytes requested from packs
	requests int   // for packs
}

type memFile struct {
	data     []byte
	modified time.Time
}

func newMemStore() *memStore {
	return &memStore{files: map[string]memFile{}, now: time.Date(2026, 12, 20, 3, 0, 0, 0, time.UTC)}
}

func (m *memStore) clone() *memStore { return &memStore{files: maps.Clone(m.files), now: m.now} }

func (m *memStore) Put(_ context.Context, name string, r io.Reader, _ int64) error {
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.capacity > 0 && m.size("")+int64(len(data)) > m.capacity {
		return syscall.ENOSPC
	}
	m.now = m.now.Add(time.Second)
	m.files[name] = memFile{data, m.now}
	return nil
}

func (m *memStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return m.OpenRange(ctx, name, 0, 1<<40)
}

func (m *memStore) OpenRange(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.files[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	size := int64(len(f.data))
	data := f.data[min(offset, size):min(offset+length, size)]
	if strings.HasPrefix(name, packsDir) {
		m.read += int64(len(data))
		m.requests++
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (m *memStore) List(context.Context) (entries []Entry, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, f := range m.files {
		entries = append(entries, Entry{Name: name, Size: int64(len(f.data)), Modified: f.modified})
	}
	return entries, nil
}

func (m *memStore) Remove(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.files, name)
	return nil
}

func (m *memStore) names(prefix, suffix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.files)), func(name string) bool {
		return !strings.HasPrefix(name, prefix) || !strings.HasSuffix(name, suffix)
	})
}

func (m *memStore) size(prefix string) (total int64) {
	for _, name := range m.names(prefix, "") {
		total += int64(len(m.files[name].data))
	}
	return total
}

// edit changes a file without changing its modification time.
func (m *memStore) edit(name string, change func([]byte) []byte) {
	m.files[name] = memFile{change(slices.Clone(m.files[name].data)), m.files[name].modified}
}

// A hookedStore passes each operation to a function that may run it, delay it or fail it.
type hookedStore struct {
	Store
	hook func(op, name string, run func() error) error
}

func (h hookedStore) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	return h.hook("put", name, func() error { return h.Store.Put(ctx, name, r, size) })
}

func (h hookedStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return h.OpenRange(ctx, name, 0, 1<<40)
}

func (h hookedStore) OpenRange(ctx context.Context, name string, offset, length int64) (r io.ReadCloser, err error) {
	err = h.hook("open", name, func() (err error) {
		r, err = h.Store.OpenRange(ctx, name, offset, length)
		return err
	})
	return r, err
}

func (h hookedStore) List(ctx context.Context) (entries []Entry, err error) {
	err = h.hook("list", "", func() (err error) {
		entries, err = h.Store.List(ctx)
		return err
	})
	return entries, err
}

func (h hookedStore) Remove(ctx context.Context, name string) error {
	return h.hook("remove", name, func() error { return h.Store.Remove(ctx, name) })
}

type faultKind int

const (
	failOnce     faultKind = iota // one operation fails without effect
	loseResponse                  // one operation takes effect, but returns an error
	losePower                     // no further operation takes effect
)

var errFault = errors.New("injected fault")

// faulty returns a Store whose operation number at fails, and a function that reports whether that
// operation was reached.
func faulty(store Store, kind faultKind, at int) (_ Store, reached func() bool) {
	var mu sync.Mutex
	n := 0
	count := func(add int) int {
		mu.Lock()
		defer mu.Unlock()
		n += add
		return n
	}
	return hookedStore{store, func(_, _ string, run func() error) error {
		switch number := count(1) - 1; {
		case number < at || number > at && kind != losePower:
			return run()
		case kind == loseResponse:
			run()
		}
		return errFault
	}}, func() bool { return count(0) > at }
}
