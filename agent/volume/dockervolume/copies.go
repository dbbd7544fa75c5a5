package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// progressInterval separates the reports of a copy.
const progressInterval = 200 * time.Millisecond

// copies has the copies that have begun ahead of a stop, by destination. If one is lost with the agent, its
// last pass reads all files.
type copies map[string]*runningCopy

type runningCopy struct {
	*replication.Copy
	from *os.File
}

// open returns the copy of a directory, which it begins if necessary.
func (all copies) open(from, to string) (*runningCopy, error) {
	source, err := os.Open(from)
	if err != nil {
		return nil, err
	}
	if c := all[to]; c != nil && exists(to) && isSameFile(c.from, source) {
		source.Close()
		return c, nil
	}

	all.drop(to)
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.MkdirAll(to, 0o700)); err != nil {
		source.Close()
		return nil, err
	}
	all[to] = &runningCopy{Copy: replication.NewCopy(source, to), from: source}
	return all[to], nil
}

func isSameFile(a, b *os.File) bool {
	first, firstErr := a.Stat()
	second, secondErr := b.Stat()
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}

func (all copies) drop(to string) {
	if c := all[to]; c != nil {
		c.from.Close()
		delete(all, to)
	}
}

func (t *transfer) beginCopy(ctx context.Context, from, to string) error {
	return t.runCopy(from, to, func(c *replication.Copy) error { return c.CatchUp(ctx) })
}

func (t *transfer) finishCopy(ctx context.Context, from, to string) error {
	defer t.copies.drop(to)
	return t.runCopy(from, to, func(c *replication.Copy) error {
		if err := c.Finish(ctx); err != nil {
			return err
		}
		if text := c.Warning(); text != "" {
			t.progress.Notice(from + ": " + text)
		}
		return nil
	})
}

// runCopy reports the progress of run. After a full disk, it deletes the copy, because the cluster's own
// state may be on that disk.
func (t *transfer) runCopy(from, to string, run func(*replication.Copy) error) error {
	c, err := t.copies.open(from, to)
	if err != nil {
		return err
	}

	stop := t.reportProgress(c.Copy)
	err = run(c.Copy)
	stop()

	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, replication.ErrFull) {
		t.copies.drop(to)
		return errors.Join(fmt.Errorf("the disk of %s has no room for it", filepath.Dir(to)), discard(to))
	}
	return err
}

// discard empties a copy. The directory itself stays, because its absence has a meaning; see directory.
func discard(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}

// reportProgress reports the bytes of a copy's longest pass until stop is called.
func (t *transfer) reportProgress(c *replication.Copy) (stop func()) {
	done := make(chan struct{})
	var read int64
	var reporter sync.WaitGroup
	reporter.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticker.C:
				read = max(read, c.Read())
				t.progress.Copied(t.copied + read)
			}
		}
	})

	return func() {
		close(done)
		reporter.Wait()
		t.copied += read
	}
}
