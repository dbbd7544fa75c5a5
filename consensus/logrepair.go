package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/skein-dev/skein/consensus/logcheck"
)

// A new log is written to partialLog, and renamed to completeLog before the old one is moved away.
const (
	partialLog  = logcheck.LogName + ".tmp"
	completeLog = logcheck.LogName + ".new"
)

// rebuildStores replaces repairable stores by their newest intact snapshot and the entries after
// it. It returns the directory that has the old files.
func rebuildStores(dir string, segment int, report *logcheck.Report, log *slog.Logger) (kept string, _ error) {
	const batchSize = 64
	err := writeLog(dir, segment, report.Stable, log, func(w *wal.WAL) error {
		var batch []*raft.Log
		for entry, err := range report.Log.Entries(report.Snapshot.Index + 1) {
			if err != nil {
				return err
			}
			batch = append(batch, entry)
			if len(batch) < batchSize {
				continue
			}
			if err := w.StoreLogs(batch); err != nil {
				return err
			}
			batch = nil
		}
		return w.StoreLogs(batch)
	})
	if err != nil {
		return "", err
	}

	var snapshots []string
	for _, name := range report.BadSnapshots {
		snapshots = append(snapshots, filepath.Join(logcheck.SnapshotsName, name))
	}
	damage := &DamageError{Findings: report.Findings}
	return replaceLog(dir, Repair{Damage: damage.Summary(), Local: true}, snapshots)
}

// DiscardStores replaces the damaged stores in dir by empty ones, and returns the directory that
// has the old files. The node must have been removed from Raft by a committed configuration, and
// index is the result of Node.Expel.
func DiscardStores(dir string, damage *DamageError, index uint64, log *slog.Logger) (kept string, _ error) {
	stable := map[string][]byte{logcheck.KeyVotesFrom: binary.LittleEndian.AppendUint64(nil, index)}
	if err := writeLog(dir, segmentSize, stable, log, func(*wal.WAL) error { return nil }); err != nil {
		return "", err
	}
	kept, err := replaceLog(dir, Repair{Damage: damage.Summary()}, []string{logcheck.SnapshotsName, logcheck.AbandonedName})
	if err != nil {
		return "", err
	}

	report, err := logcheck.Check(dir, Evidence{})
	if err == nil && len(report.Findings) > 0 {
		err = fmt.Errorf("verify the new files: %w", &DamageError{Findings: report.Findings})
	}
	return kept, err
}

// AbandonStores marks the damaged stores in dir, so that they never count as intact again. Call it
// before a change that the log should have recorded.
func AbandonStores(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, logcheck.AbandonedName), nil, 0o600)
	}
	if err != nil {
		return fmt.Errorf("mark the Raft log as abandoned: %w", err)
	}
	return SyncDirs(filepath.Dir(dir), dir)
}

// writeLog creates completeLog in dir.
func writeLog(dir string, segment int, stable map[string][]byte, log *slog.Logger, fill func(*wal.WAL) error) (err error) {
	partial := filepath.Join(dir, partialLog)
	complete := filepath.Join(dir, completeLog)
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("write a new Raft log: %w", err), os.RemoveAll(partial))
		}
	}()
	if err := finishReplacement(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(partial, 0o700); err != nil {
		return err
	}

	w, err := wal.Open(partial, wal.WithSegmentSize(segment), wal.WithLogger(newRaftLogger(log)))
	if err != nil {
		return err
	}
	for key, value := range stable {
		err = errors.Join(err, w.Set([]byte(key), value))
	}
	if err := errors.Join(err, fill(w), w.Close(), SyncDirs(partial)); err != nil {
		return err
	}

	if err := os.Rename(partial, complete); err != nil {
		return err
	}
	return SyncDirs(filepath.Dir(dir), dir)
}

// replaceLog puts completeLog in place. It moves the old log, the other paths and the watermark to
// a new directory, which it returns.
//
// The watermark is moved last. If the other steps are interrupted, the next check therefore either
// finds damage again, or accepts the new log.
func replaceLog(dir string, repair Repair, others []string) (kept string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("replace the Raft log: %w", err)
		}
	}()
	kept, err = recordRepair(dir, repair)
	if err != nil {
		return "", err
	}
	keep := func(path string) error {
		from := filepath.Join(dir, path)
		err := os.Rename(from, filepath.Join(kept, filepath.Base(path)))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return SyncDirs(kept, filepath.Dir(from))
	}

	if err := keep(logcheck.LogName); err != nil {
		return "", err
	}
	if err := finishReplacement(dir); err != nil {
		return "", err
	}
	for _, path := range append(others, logcheck.WatermarkName) {
		if err := keep(path); err != nil {
			return "", err
		}
	}
	return kept, nil
}

// finishReplacement puts completeLog in place if the old log has been moved away. Otherwise it
// deletes the leftovers of an interrupted replacement.
func finishReplacement(dir string) error {
	exists := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return !errors.Is(err, fs.ErrNotExist)
	}
	if exists(completeLog) && !exists(logcheck.LogName) {
		if err := os.Rename(filepath.Join(dir, completeLog), filepath.Join(dir, logcheck.LogName)); err != nil {
			return fmt.Errorf("move the new Raft log into place: %w", err)
		}
		return SyncDirs(dir)
	}

	for _, name := range []string{partialLog, completeLog} {
		if !exists(name) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("remove an unfinished Raft log: %w", err)
		}
	}
	return nil
}
