// Package snapshot periodically writes cluster snapshots to a directory and keeps the most recent
// ones. The caller provides the contents of each snapshot.
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Config configures a Scheduler. All fields are required.
type Config struct {
	Dir      string
	Interval time.Duration
	Keep     int
	// Index returns the store's index, and whether the local state is currently suitable for a
	// snapshot. No snapshot is written while the index is unchanged.
	Index  func() (index uint64, ok bool)
	Write  func(ctx context.Context, w io.Writer) error
	Logger *slog.Logger
}

// A Scheduler writes and prunes snapshots.
type Scheduler struct {
	cfg  Config
	log  *slog.Logger
	last uint64 // index of the last snapshot
}

// New returns a Scheduler. Call Run to start it.
func New(cfg Config) *Scheduler {
	return &Scheduler{cfg: cfg, log: cfg.Logger.With("component", "backup")}
}

const (
	prefix     = "skein-"
	suffix     = ".snap"
	tempSuffix = ".new" // marks a snapshot that is being written
)

// Run writes snapshots until ctx is done. If a write fails, for example on a full disk, Run tries
// again at the next interval. Old snapshots are pruned only after a successful write.
func (s *Scheduler) Run(ctx context.Context) error {
	ticker := time.NewTicker(s.cfg.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			if err := s.snapshot(ctx, now); err != nil && ctx.Err() == nil {
				s.log.Error("cannot write snapshot", "dir", s.cfg.Dir, "err", err)
			}
		}
	}
}

func (s *Scheduler) snapshot(ctx context.Context, now time.Time) error {
	index, ok := s.cfg.Index()
	if !ok || index == s.last {
		return nil
	}
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return fmt.Errorf("create snapshot directory: %w", err)
	}
	name := prefix + now.UTC().Format("20060102T150405Z") + suffix
	if err := s.write(ctx, filepath.Join(s.cfg.Dir, name)); err != nil {
		return err
	}
	s.last = index
	s.log.Info("snapshot written", "file", name, "index", index)
	return s.prune()
}

// write creates the file atomically, and leaves no partial file if the disk is full.
func (s *Scheduler) write(ctx context.Context, path string) error {
	err := atomicfile.Replace(path, atomicfile.Synced, func(w io.Writer) error { return s.cfg.Write(ctx, w) })
	if err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil
}

// prune deletes all but the newest snapshots, judging their age by the time in their names. It also
// deletes temporary files that a killed agent left behind, and ignores all other files.
func (s *Scheduler) prune() error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	var names, stale []string
	for _, e := range entries {
		switch name := e.Name(); {
		case strings.HasPrefix(name, "."+prefix) && strings.HasSuffix(name, tempSuffix):
			stale = append(stale, name)
		case !strings.HasPrefix(name, prefix):
		case strings.HasSuffix(name, suffix):
			names = append(names, name)
		}
	}
	slices.Sort(names)
	var errs []error
	for _, name := range append(stale, names[:max(0, len(names)-s.cfg.Keep)]...) {
		errs = append(errs, os.Remove(filepath.Join(s.cfg.Dir, name)))
	}
	return errors.Join(errs...)
}
