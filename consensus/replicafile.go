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
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const (
	minSaveInterval = time.Second // minimum interval between writes
	// The interval is also at least saveCostFactor times the duration of a write. A file that is a
	// few seconds stale is harmless, because a restarted agent does not stop any Pods until it has
	// resynced from its upstream server.
	saveCostFactor = 50
	// The interval is also at least saveIntervalPerRow for each row, up to maxRowInterval. A large
	// replica has more to write, so writing it less often keeps the cost over time about the same.
	saveIntervalPerRow = 10 * time.Millisecond
	maxRowInterval     = 5 * time.Second
)

// replicaFile persists a store. The file consists of a header line, which identifies the format and
// the selectors, followed by a compressed snapshot.
type replicaFile struct {
	path    string
	header  string
	dirty   notify.Signal      // signaled when the store differs from the file
	writing chan struct{}      // semaphore, so that an older snapshot never replaces a newer one
	onWrite func() func(error) // ReplicaConfig.Writes; may be nil
}

func newReplicaFile(path string, selectors []state.Selector) *replicaFile {
	sum := crc32.NewIEEE()
	for _, sel := range selectors {
		fmt.Fprintf(sum, "%q", []string{sel.Kind, sel.Namespace, sel.Index})
	}
	return &replicaFile{
		path:    path,
		header:  fmt.Sprintf("skein replica 1 %08x\n", sum.Sum32()),
		dirty:   notify.New(),
		writing: make(chan struct{}, 1),
	}
}

func (f *replicaFile) changed() {
	f.dirty.Notify()
}

// load restores the store from the file and reports whether the file was written with the current
// selectors. A missing file is not an error.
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
		return false, fmt.Errorf("invalid replica file header %q", header)
	}
	if err := decompressFrom(in, store.Restore); err != nil {
		return false, err
	}
	return header == f.header, nil
}

// saveLoop writes the store after it changes, at most once per minSaveInterval, and flushes pending
// changes when ctx is done. It is idle between changes.
func (f *replicaFile) saveLoop(ctx context.Context, store *state.Store, log *slog.Logger) {
	failed := false
	write := func() {
		err := f.save(store)
		if err != nil {
			f.changed() // retry later
		}
		if err != nil && !failed {
			log.WarnContext(ctx, "failed to save the local state cache", "path", f.path, "err", err)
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
		start := time.Now()
		write()
		var rows int
		store.Read(func(v state.View) { rows = v.Count(state.AllKinds, "", "") })
		select {
		case <-time.After(max(minSaveInterval, saveCostFactor*time.Since(start), min(time.Duration(rows)*saveIntervalPerRow, maxRowInterval))):
		case <-ctx.Done():
		}
	}
}

func (f *replicaFile) save(store *state.Store) error {
	f.writing <- struct{}{}
	defer func() { <-f.writing }()
	return f.observe(func() error { return f.write(store) })
}

func (f *replicaFile) observe(write func() error) error {
	if f.onWrite == nil {
		return write()
	}
	done := f.onWrite()
	err := write()
	done(err)
	return err
}

// write atomically replaces the file with the contents of the store.
func (f *replicaFile) write(store *state.Store) error {
	return atomicfile.Replace(f.path, atomicfile.Synced, func(w io.Writer) error {
		if _, err := io.WriteString(w, f.header); err != nil {
			return fmt.Errorf("write header: %w", err)
		}
		return compressTo(w, store.WriteSnapshot)
	})
}
