package consensus

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/internal/notify"
)

const (
	keepEvery = time.Second // between two writes at least
	// And so many times what a write takes. An agent that starts with a copy of some seconds
	// ago stops nothing before it has followed a source again.
	keepShare = 50
	// And so long for each row, up to keepLarge: a change then costs a large copy no more than a small one.
	keepPerRow = 10 * time.Millisecond
	keepLarge  = 5 * time.Second
)

// A replicaFile keeps a store on disk. A line says what the file is and which
// selectors the copy was made with; a packed snapshot follows.
type replicaFile struct {
	path   string
	header string
	dirty  notify.Signal      // signalled when the store differs from the file
	began  func() func(error) // told of each write; nil: nobody is
}

func newReplicaFile(path string, selectors []state.Selector) *replicaFile {
	sum := crc32.NewIEEE()
	for _, sel := range selectors {
		fmt.Fprintf(sum, "%q", []string{sel.Kind, sel.Namespace, sel.Index})
	}
	return &replicaFile{
		path:   path,
		header: fmt.Sprintf("skein replica 1 %08x\n", sum.Sum32()),
		dirty:  notify.New(),
	}
}

func (f *replicaFile) changed() {
	f.dirty.Notify()
}

// load fills the store and reports whether the copy has the selectors that are
// wanted now. No file is no error.
func (f *replicaFile) load(store *state.Store) (sameSelectors bool, err error) {
	file, err := os.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("open: %w", err)
	}
	defer file.Close()
	in := bufio.NewReader(file)
	header, err := in.ReadString('\n')
	if err != nil {
		return false, fmt.Errorf("read header: %w", err)
	}
	if len(header) != len(f.header) || header[:16] != f.header[:16] {
		return false, fmt.Errorf("header %q is not that of a replica", header)
	}
	if err := unpackFrom(in, store.Restore); err != nil {
		return false, err
	}
	return header == f.header, nil
}

// keep writes the store whenever it has changed, at most once in keepEvery, and
// once more at the end. Between changes it does nothing.
func (f *replicaFile) keep(ctx context.Context, store *state.Store, log *slog.Logger) {
	failed := false
	write := func() {
		err := f.told(func() error { return f.write(store) })
		if err != nil {
			f.changed() // again later
		}
		if err != nil && !failed {
			log.WarnContext(ctx, "copy not kept on disk", "path", f.path, "err", err)
		}
		failed = err != nil
	}
	for {
		select {
		case <-f.dirty:
		case <-ctx.Done():
			select {
			case <-f.dirty:
				write()
			default:
			}
			return
		}
		begin := time.Now()
		write()
		var rows int
		store.Read(func(v state.View) { rows = v.Count(state.AllKinds, "", "") })
		select {
		case <-time.After(max(keepEvery, keepShare*time.Since(begin), min(time.Duration(rows)*keepPerRow, keepLarge))):
		case <-ctx.Done():
		}
	}
}

func (f *replicaFile) told(write func() error) error {
	if f.began == nil {
		return write()
	}
	ended := f.began()
	err := write()
	ended(err)
	return err
}

// write replaces the file by what the store holds, so that after a crash it is
// either the old one or the new one.
func (f *replicaFile) write(store *state.Store) error {
	return atomicfile.Replace(f.path, atomicfile.Synced, func(w io.Writer) error {
		if _, err := io.WriteString(w, f.header); err != nil {
			return fmt.Errorf("write header: %w", err)
		}
		return packTo(w, store.WriteSnapshot)
	})
}
