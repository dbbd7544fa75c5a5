package volume

import (
	"errors"
	"hash/fnv"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// Projects of volumes are in this range of the file system's, which other programs leave alone.
const (
	firstProject = 0x5ce10000
	projectCount = 0x10000
)

// A Usage is what a persistent volume holds.
type Usage struct {
	ID      string
	Bytes   int64 // of its disk
	Files   int64 // folders among them; 0 where they were not counted
	Limit   int64 // that the file system enforces; 0: it grows as far as the disk goes
	Deleted bool  // it is in the bin
}

// maxFiles bounds how many files of a volume are looked at where there is no quota.
const maxFiles = 1_000_000

// Volumes lists the persistent volumes here, and whether each is in the bin.
func (s *Store) Volumes() (deleted map[string]bool, err error) {
	if err := s.Present(); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(s.cfg.KeepDir, "*", identityFile))
	deleted = map[string]bool{}
	for _, path := range found {
		name := filepath.Base(filepath.Dir(path))
		id, is := strings.CutPrefix(name, inBin)
		if is || name[0] != '.' {
			deleted[id] = is
		}
	}
	return deleted, err
}

// Use measures what a persistent volume holds.
func (s *Store) Use(id string, deleted bool) (Usage, error) {
	if err := plainName(id); err != nil {
		return Usage{}, err
	}
	dir := s.persistent(id)
	if deleted {
		dir = filepath.Join(s.cfg.KeepDir, inBin+id)
	}
	u := Usage{ID: id, Deleted: deleted}
	if s.quota.Enforced(dir) {
		if project, err := s.quota.Project(dir); err == nil && ours(project) {
			u.Bytes, u.Files, u.Limit, err = s.quota.Used(dir, project)
			return u, err
		}
	}
	bytes, _, err := disk.Used(filepath.Join(dir, dataDir), maxFiles)
	u.Bytes = bytes
	return u, err
}

// Limit has the file system refuse what would make a persistent volume larger than so many
// bytes. It answers false where the file system cannot.
func (s *Store) Limit(id string, bytes int64) (enforced bool, err error) {
	if err := plainName(id); err != nil {
		return false, err
	}
	dir := s.persistent(id)
	if !s.quota.Enforced(dir) {
		return false, nil
	}
	project, err := s.quota.Project(dir)
	if err != nil {
		return false, err
	}
	if !ours(project) {
		if project, err = s.freeProject(id); err != nil {
			return false, err
		}
		// First, as a folder that belongs to it already counts as done.
		if err := s.quota.Limit(dir, project, bytes); err != nil {
			return false, err
		}
		return true, s.quota.Assign(dir, project)
	}
	if _, _, limit, err := s.quota.Used(dir, project); err != nil || limit == wholeBlocks(bytes) {
		return err == nil, err
	}
	return true, s.quota.Limit(dir, project, bytes)
}

// FreeCopies lifts the limits of volumes that are copies now: their size is for their new node
// to bound.
func (s *Store) FreeCopies() error {
	copies, err := filepath.Glob(filepath.Join(s.cfg.KeepDir, ".copies", "*"))
	if err != nil || len(copies) == 0 || !s.quota.Enforced(s.cfg.KeepDir) {
		return err
	}
	var errs []error
	for _, dir := range copies {
		project, err := s.quota.Project(dir)
		if err != nil || !ours(project) {
			errs = append(errs, ignoreGone(err))
			continue
		}
		if _, _, limit, err := s.quota.Used(dir, project); err != nil || limit > 0 {
			errs = append(errs, err, s.quota.Limit(dir, project, 0))
		}
	}
	return errors.Join(errs...)
}

func ours(project uint32) bool { return project >= firstProject && project-firstProject < projectCount }

// freeProject chooses a project for a volume that no other directory of the store has. The choice
// is remembered, because Assign marks the volume's directory last and Limit can race with enroll.
func (s *Store) freeProject(id string) (uint32, error) {
	s.projectsMu.Lock()
	defer s.projectsMu.Unlock()
	taken := map[uint32]bool{}
	for other, project := range s.projects {
		if other != id {
			taken[project] = true
		}
	}
	for _, pattern := range []string{"*", ".*/*"} { // volumes; their copies, which may have been volumes here
		found, err := filepath.Glob(filepath.Join(s.cfg.KeepDir, pattern))
		if err != nil {
			return 0, err
		}
		for _, dir := range found {
			if project, err := s.quota.Project(dir); err == nil && dir != s.persistent(id) {
				taken[project] = true
			}
		}
	}
	sum := fnv.New32a()
	_, _ = sum.Write([]byte(id)) // it does not fail
	for i := range uint32(projectCount) {
		if project := firstProject + (sum.Sum32()+i)%projectCount; !taken[project] {
			s.projects[id] = project
			return project, nil
		}
	}
	return 0, errors.New("all projects for volumes are taken")
}

// Disk tells how much there is for use on the file system that has the persistent volumes, and what of
// that is free.
func (s *Store) Disk() (size, free int64, err error) {
	if err := s.Present(); err != nil {
		return 0, 0, err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(s.cfg.KeepDir, &st); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: s.cfg.KeepDir, Err: err}
	}
	used, total := disk.InUse(&st)
	return int64(total), int64(total - used), nil //nolint:gosec // less than 8 EiB
}
