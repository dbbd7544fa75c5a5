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
	old := stored.On(node).Image
	return old != "" && record.After(stored) && record.On(node).Image != old
}

// retireIfSuperseded makes room for a new image of a volume. The mirror process must not be running
// the copy.
func (s *Supervisor) retireIfSuperseded(id string, record mirrorstate.Record) error {
	meta, err := mirror.ReadMeta(mirror.Dir(filepath.Join(s.cfg.Images, id)))
	if err != nil || meta.Blank || !supersedes(record, meta.Record, s.cfg.Name) {
		return err
	}
	return s.discard(id, meta)
}

// discard removes a copy that no longer belongs to its volume, or retires it if it was the primary
// as far as it knows.
func (s *Supervisor) discard(id string, meta mirror.Meta) error {
	dir := filepath.Join(s.cfg.Images, id)
	if _, err := os.Lstat(filepath.Join(dir, incompleteFile)); err == nil || meta.Blank || meta.Record.Primary != meta.Image {
		return os.RemoveAll(dir)
	}
	retired := filepath.Join(s.cfg.Images, retiredPrefix+strconv.FormatInt(s.cfg.Now().Unix(), 10)+"-"+id)
	s.log.Warn("keeping a former primary's copy of a mirrored volume", "volume", id, "path", retired, "for", storage.KeepDeleted)
	return os.Rename(dir, retired)
}

// scan returns the copies on disk that the mirror process does not run, by volume ID. It removes
// those that the leader has deleted, and retired copies that have expired.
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
	for _, e := range entries {
		id := e.Name()
		dir := filepath.Join(s.cfg.Images, e.Name())
		if rest, ok := strings.CutPrefix(id, retiredPrefix); ok {
			stamp, _, _ := strings.Cut(rest, "-")
			if at, err := strconv.ParseInt(stamp, 10, 64); err == nil && s.cfg.Now().Sub(time.Unix(at, 0)) > storage.KeepDeleted {
				errs = append(errs, os.RemoveAll(dir))
			}
			continue
		}
		s.mu.Lock()
		_, runs := s.copies[id]
		known := s.copies != nil
		remove := s.assigned[id].Remove
		s.mu.Unlock()
		switch {
		case runs || !known:
		case remove:
			err := os.RemoveAll(dir)
			errs = append(errs, err)
			if err == nil {
				continue
			}
		default:
			meta, err := mirror.ReadMeta(mirror.Dir(dir))
			idle[id] = meta
			errs = append(errs, err)
		}
		onDisk[id] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onDisk = onDisk
	return idle, errors.Join(errs...)
}
