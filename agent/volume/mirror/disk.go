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
	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A copy that may hold the only instance of some writes is not deleted at once. It is retired:
// renamed to retiredPrefix, the Unix time, a dash and the volume's ID, and kept like the data of a
// deleted claim.
const retiredPrefix = ".retired-"

// supersedes reports whether a record gives a node another image than the stored record does.
func supersedes(record, stored mirrorstate.Record, node string) bool {
	oldImage := stored.On(node).Image
	return oldImage != "" && record.After(stored) && record.On(node).Image != oldImage
}

// copyDir returns the directory of this node's copy of a volume.
func (s *Supervisor) copyDir(id string) string {
	return filepath.Join(s.cfg.Images, id)
}

// retireIfSuperseded makes room for a new image of a volume. The mirror process must not be running
// the copy.
func (s *Supervisor) retireIfSuperseded(id string, record mirrorstate.Record) error {
	meta, err := mirror.ReadMeta(mirror.Dir(s.copyDir(id)))
	if err != nil {
		return err
	}
	if meta.Blank || !supersedes(record, meta.Record, s.cfg.Name) {
		return nil
	}
	return s.discard(id, meta)
}

// discard removes a copy that no longer belongs to its volume, or retires it if it was the primary
// according to its own record.
func (s *Supervisor) discard(id string, meta mirror.Meta) error {
	dir := s.copyDir(id)
	_, err := os.Lstat(filepath.Join(dir, incompleteFile))
	incomplete := err == nil
	wasPrimary := meta.Record.Primary == meta.Image
	if incomplete || meta.Blank || !wasPrimary {
		return os.RemoveAll(dir)
	}

	stamp := strconv.FormatInt(s.cfg.Now().Unix(), 10)
	retired := filepath.Join(s.cfg.Images, retiredPrefix+stamp+"-"+id)
	s.log.Warn("keeping a former primary's copy of a mirrored volume",
		"volume", id, "path", retired, "for", storage.KeepDeleted)
	return os.Rename(dir, retired)
}

// removeIfExpired removes the retired copy with the given directory name once it has expired.
func (s *Supervisor) removeIfExpired(name string) error {
	stamp, _, _ := strings.Cut(strings.TrimPrefix(name, retiredPrefix), "-")
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil {
		return nil //nolint:nilerr // a copy of unknown age is kept
	}

	age := s.cfg.Now().Sub(time.Unix(seconds, 0))
	if age <= storage.KeepDeleted {
		return nil
	}
	return os.RemoveAll(filepath.Join(s.cfg.Images, name))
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

	var errs []error
	idle := map[string]mirror.Meta{}
	onDisk := map[string]bool{}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), retiredPrefix) {
			if err := s.removeIfExpired(entry.Name()); err != nil {
				errs = append(errs, err)
			}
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
	s.mu.Unlock()
	return idle, errors.Join(errs...)
}
