package consensus

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/consensus/logcheck"
)

// scrubInterval is how often a running node reads its stores from the disk.
const scrubInterval = time.Hour

// Watch looks for damage while n runs on the stores. It returns nil when ctx is done, and a
// *DamageError if it finds damage. The caller must then stop the node, and open the stores again.
//
// Before that, Watch saves the state from memory as a snapshot. That usually makes the damage
// repairable, even on a single server.
func (s *Stores) Watch(ctx context.Context, n *Node) error { return s.watch(ctx, n, scrubInterval) }

func (s *Stores) watch(ctx context.Context, n *Node, interval time.Duration) error {
	w := s.files
	if w == nil {
		<-ctx.Done()
		return nil
	}

	scrub := time.NewTicker(interval)
	defer scrub.Stop()
	for {
		if err := pruneKept(w.dir, maxKept, time.Now()); err != nil {
			w.log.WarnContext(ctx, "failed to delete old damaged Raft files", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-scrub.C:
			dropCache(w.dir)
			w.verify()
		case <-w.damaged:
			// An unneeded snapshot would displace a damaged one before it is kept.
			if report, err := w.checkExclusively(); err != nil || !report.Repairable {
				n.snapshot(ctx)
			}
			return w.damage.Load()
		}
	}
}

// snapshot saves the state if it can.
func (n *Node) snapshot(ctx context.Context) {
	r := n.raft.Load()
	if r == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	err := n.call(ctx, func() error { return r.Snapshot().Error() })
	n.log.DebugContext(ctx, "requested a snapshot", "err", err) // fails at the compaction, which a damaged log refuses
}

// setDamage records damage that was found while the log is open.
func (s *walStore) setDamage(damage *DamageError) {
	if s.damage.CompareAndSwap(nil, damage) {
		s.log.Error("the Raft log is damaged", "damage", damage.Findings)
		close(s.damaged)
	}
}

// verify checks all files. It delays writes only to confirm a finding, which a write in progress
// can cause.
func (s *walStore) verify() {
	report, err := logcheck.Check(s.dir, Evidence{})
	if err != nil || len(report.Findings) > 0 {
		report, err = s.checkExclusively()
	}
	switch {
	case err != nil:
		s.log.Warn("failed to verify the Raft log", "err", err)
	case len(report.Findings) > 0:
		s.setDamage(&DamageError{Findings: report.Findings})
	}
}

func (s *walStore) checkExclusively() (*logcheck.Report, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.committing.Lock()
	defer s.committing.Unlock()
	return logcheck.Check(s.dir, Evidence{})
}

// dropCache evicts the files of the stores from the page cache, where possible, so that the next
// read comes from the disk.
func dropCache(dir string) {
	for _, name := range []string{logcheck.LogName, logcheck.SnapshotsName} {
		_ = filepath.WalkDir(filepath.Join(dir, name), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			return dropFileCache(path)
		})
	}
}

func dropFileCache(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	err = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
	return errors.Join(err, file.Close())
}
