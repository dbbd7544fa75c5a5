package mirror

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A copy that may hold the only instance of some writes is not deleted at once. It is retired:
// renamed to retiredPrefix, the Unix time, a dash and the volume's ID, and kept like the data of a
// deleted claim.
const retiredPrefix = "." + mirrorstate.RetiredPrefix

// supersedes reports whether a record gives a node another image than the stored record does.
func supersedes(record, stored mirrorstate.Record, node string) bool {
	oldImage := stored.On(node).Image
	return oldImage != "" && record.After(stored) && record.On(node).Image != oldImage
}

// keeps reports whether unassigned copies of a volume must stay.
func (s *Supervisor) keeps(id string) bool { return s.cfg.Keeps != nil && s.cfg.Keeps(id) }

// copyDir returns the directory of this node's copy of a volume.
func (s *Supervisor) copyDir(id string) string {
	return filepath.Join(s.cfg.Images, id)
}

// adoptStaged turns the staged image of a volume, if there is one, into the primary's copy.
func (s *Supervisor) adoptStaged(id string, record mirrorstate.Record) error {
	keepDir := filepath.Dir(s.cfg.Images)
	staged := volume.StagedDir(keepDir, id)
	_, err := os.Lstat(staged)
	if errors.Is(err, fs.ErrNotExist) || record.PrimaryNode() != s.cfg.Name {
		return nil
	}
	if err != nil {
		return err
	}

	if err := mirror.Adopt(mirror.Dir(staged), record); err != nil {
		return err
	}
	if err := os.Rename(staged, s.copyDir(id)); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(s.cfg.Images); err != nil {
		return err
	}
	return atomicfile.SyncDir(keepDir)
}

// retireIfSuperseded makes room for a new image of a volume. The mirror process must not be running
// the copy.
func (s *Supervisor) retireIfSuperseded(id string, entry storage.NodeMirror) error {
	meta, err := mirror.ReadMeta(mirror.Dir(s.copyDir(id)))
	if err != nil {
		return err
	}

	// The stored record may know this node by another name, if the volume was adopted.
	formerName := meta.Record.Member(meta.Image).Node
	replaced := entry.Record.On(s.cfg.Name).Image != meta.Image
	if meta.Blank || formerName == "" || !replaced || !entry.Record.After(meta.Record) {
		return nil
	}
	return s.discard(id, meta, storage.Diverged(meta.Record, entry.Record, entry.ForcedEpoch))
}

// discard removes a copy that no longer belongs to its volume. It retires the copy instead if its own
// record says that it was the primary, or in sync before a failover that was forced without it.
func (s *Supervisor) discard(id string, meta mirror.Meta, diverged bool) error {
	dir := s.copyDir(id)
	_, err := os.Lstat(filepath.Join(dir, incompleteFile))
	incomplete := err == nil
	wasPrimary := meta.Record.Primary == meta.Image
	hasLostWrites := diverged && meta.Record.Member(meta.Image).InSync
	worthKeeping := wasPrimary || hasLostWrites
	if incomplete || meta.Blank || !worthKeeping {
		return os.RemoveAll(dir)
	}

	s.releaseReservation(dir)
	stamp := strconv.FormatInt(s.cfg.Now().Unix(), 10)
	retired := s.retiredDir(id, mirrorstate.RetiredPrefix+stamp)
	s.log.Warn("keeping a former copy of a mirrored volume",
		"volume", id, "path", retired, "for", storage.KeepDeleted)
	return os.Rename(dir, retired)
}

// parseRetired describes the retired copy with a directory name.
func parseRetired(name string) (retired storage.RetiredCopy, ok bool) {
	stamp, volume, _ := strings.Cut(strings.TrimPrefix(name, retiredPrefix), "-")
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	retired = storage.RetiredCopy{Volume: volume, ID: mirrorstate.RetiredPrefix + stamp, At: time.Unix(seconds, 0)}
	return retired, err == nil
}

// retiredDir returns the directory of a retired copy.
func (s *Supervisor) retiredDir(volume, id string) string {
	return filepath.Join(s.cfg.Images, "."+id+"-"+volume)
}

// scanRetired returns the retired copies among entries, and removes those that have expired.
func (s *Supervisor) scanRetired(entries []os.DirEntry) ([]storage.RetiredCopy, error) {
	var kept []storage.RetiredCopy
	var errs []error
	for _, entry := range entries {
		retired, ok := parseRetired(entry.Name())
		if !ok || !strings.HasPrefix(entry.Name(), retiredPrefix) {
			continue // a copy of unknown age is kept
		}

		if s.cfg.Now().Sub(retired.At) <= storage.KeepDeleted || s.keeps(retired.Volume) {
			kept = append(kept, retired)
		} else if err := os.RemoveAll(s.retiredDir(retired.Volume, retired.ID)); err != nil {
			errs = append(errs, err)
		}
	}
	return kept, errors.Join(errs...)
}

// scan returns the copies on disk that the mirror process does not run, by volume ID. It removes
// those that the leader has deleted, and retired copies that have expired. An error with one copy
// does not stop the scan.
func (s *Supervisor) scan() (map[string]mirror.Meta, error) {
	if err := s.cfg.DiskPresent(); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(s.cfg.Images)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	retired, retiredErr := s.scanRetired(entries)
	errs := []error{retiredErr}
	idle := map[string]mirror.Meta{}
	onDisk := map[string]bool{}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), retiredPrefix) {
			continue
		}

		id := entry.Name()
		s.mu.Lock()
		_, running := s.copies[id]
		mayBeRunning := running || s.copies == nil
		remove := s.assigned[id].Remove
		s.mu.Unlock()

		switch {
		case mayBeRunning:
			onDisk[id] = true
		case remove:
			if err := os.RemoveAll(s.copyDir(id)); err != nil {
				errs = append(errs, err)
				onDisk[id] = true
			}
		default:
			meta, err := mirror.ReadMeta(mirror.Dir(s.copyDir(id)))
			if err != nil {
				errs = append(errs, err)
			}
			idle[id] = meta
			onDisk[id] = true
		}
	}

	s.mu.Lock()
	s.onDisk = onDisk
	s.retired = retired
	s.mu.Unlock()
	return idle, errors.Join(errs...)
}
