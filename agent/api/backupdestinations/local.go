package backupdestinations

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/markeddir"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// chunkSize is the amount of data in one read from a disk, and in one message.
const chunkSize = 256 << 10

// localNode accesses the directories of this node. Every access goes through guard.
type localNode struct {
	dataDirs []string

	mu   sync.Mutex
	hung map[string]int // the number of calls that are stuck, by directory
}

func (n *localNode) inspect(ctx context.Context, path string, dataPaths []string) (*skeinv1.InspectBackupDirectoryResponse, error) {
	return guard(ctx, n, path, func(*watchdog) (*skeinv1.InspectBackupDirectoryResponse, error) {
		dir, err := markeddir.Open(path) // first, because it may trigger an automount
		if err != nil && !errors.Is(err, clusterbackup.ErrUnmarked) {
			return nil, err
		}
		shares, err := sharesDisk(path, slices.Concat(n.dataDirs, dataPaths))
		return &skeinv1.InspectBackupDirectoryResponse{MarkId: dir.MarkID, SharesDisk: shares}, err
	})
}

func (n *localNode) mark(ctx context.Context, path string, expectBackups bool) error {
	return guardVoid(ctx, n, path, func(*watchdog) error {
		if err := n.checkPath(path); err != nil {
			return err
		}
		return markeddir.Mark(ctx, path, expectBackups)
	})
}

// checkPath refuses a directory in which backups would not last.
func (n *localNode) checkPath(path string) error {
	resolved := resolve(path)
	for _, dir := range n.dataDirs {
		if isWithin(resolved, resolve(dir)) {
			return fmt.Errorf("%s is inside skein's directory %s", path, dir)
		}
	}
	if resolved == "/" {
		return errors.New("the root directory cannot be a destination")
	}
	return nil
}

func (n *localNode) put(ctx context.Context, dir markeddir.Dir, name string, r io.Reader) error {
	source := &revocableReader{r: r}
	defer source.revoke()

	return guardVoid(ctx, n, dir.Path, func(w *watchdog) error {
		return dir.Put(ctx, name, readerFunc(func(b []byte) (int, error) {
			w.pause()
			defer w.resume()
			return source.Read(b)
		}), 0)
	})
}

func (n *localNode) open(ctx context.Context, dir markeddir.Dir, name string, offset, length int64) (io.ReadCloser, error) {
	file, err := guard(ctx, n, dir.Path, func(*watchdog) (io.ReadCloser, error) {
		return dir.OpenRange(ctx, name, offset, length)
	})
	if err != nil {
		return nil, err
	}
	return &guardedFile{ctx: ctx, node: n, dir: dir.Path, file: file, buf: make([]byte, min(chunkSize, length))}, nil
}

func (n *localNode) list(ctx context.Context, dir markeddir.Dir) ([]clusterbackup.Entry, error) {
	return guard(ctx, n, dir.Path, func(*watchdog) ([]clusterbackup.Entry, error) { return dir.List(ctx) })
}

func (n *localNode) remove(ctx context.Context, dir markeddir.Dir, name string) error {
	return guardVoid(ctx, n, dir.Path, func(*watchdog) error { return dir.Remove(ctx, name) })
}

// A guardedFile reads into a buffer of its own, because an abandoned read may still return.
type guardedFile struct {
	ctx  context.Context // io.Reader has no parameter for it
	node *localNode
	dir  string
	file io.ReadCloser

	buf, unread []byte
	err         error
}

func (f *guardedFile) Read(b []byte) (int, error) {
	if len(f.unread) == 0 && f.err == nil {
		f.unread, f.err = guard(f.ctx, f.node, f.dir, func(*watchdog) ([]byte, error) {
			n, err := f.file.Read(f.buf)
			return f.buf[:n], err
		})
	}
	if len(f.unread) == 0 {
		return 0, f.err
	}

	n := copy(b, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// Close waits for the disk only briefly. The disk cannot be unmounted while the file is open.
func (f *guardedFile) Close() error {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		f.file.Close()
	}()

	select {
	case <-closed:
	case <-time.After(time.Second):
	}
	return nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// A revocableReader keeps an abandoned write from using its source after the caller has returned.
type revocableReader struct {
	mu sync.Mutex
	r  io.Reader // nil after revoke
}

func (r *revocableReader) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.r == nil {
		return 0, context.Canceled
	}
	return r.r.Read(b)
}

func (r *revocableReader) revoke() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.r = nil
}
