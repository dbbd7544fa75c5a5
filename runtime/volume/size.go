package volume

import (
	"errors"
	"hash/fnv"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// Volumes use this range of project IDs, which other programs are not expected to use.
const (
	firstProject = 0x5ce10000
	projectCount = 0x10000
)

// Usage is the disk usage of a persistent volume.
type Usage struct {
	ID      string
	Bytes   int64 // bytes on disk
	Files   int64 // including directories; 0 if not counted
	Limit   int64 // enforced by the file system; 0 if there is none
	Deleted bool  // the volume is in the trash
}

// maxFiles limits the number of files examined when there is no quota.
const maxFiles = 1_000_000

// Volumes lists the local persistent volumes and reports for each whether it is in the trash.
func (s *Store) Volumes() (deleted map[string]bool, err error) {
	if deleted, err = (directories{s}).List(); err != nil || s.Mirrored == nil {
		return deleted, err
	}
	mirrored, err := s.Mirrored.List()
	maps.Copy(deleted, mirrored)
	return deleted, err
}

func (d directories) List() (deleted map[string]bool, err error) {
	if err := d.Present(); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(d.cfg.KeepDir, "*", identityFile))
	deleted = map[string]bool{}
	for _, path := range found {
		name := filepath.Base(filepath.Dir(path))
		id, inTrash := strings.CutPrefix(name, trashPrefix)
		if inTrash || name[0] != '.' {
			deleted[id] = inTrash
		}
	}

	staged, stagedErr := d.Staged()
	for _, id := range staged {
		deleted[id] = true
	}
	return deleted, errors.Join(err, stagedErr)
}

// Use measures the disk usage of a persistent volume.
func (s *Store) Use(id string, deleted bool) (Usage, error) {
	if err := validateNames(id); err != nil {
		return Usage{}, err
	}
	return s.backend(id).Usage(id, deleted)
}

func (d directories) Usage(id string, deleted bool) (Usage, error) {
	dir := d.persistent(id)
	if deleted {
		dir = filepath.Join(d.cfg.KeepDir, trashPrefix+id)
	}
	u := Usage{ID: id, Deleted: deleted}
	if bytes, _, err := disk.Used(StagedDir(d.cfg.KeepDir, id), maxFiles); err == nil && bytes > 0 {
		u.Bytes = bytes
		return u, nil
	}
	if d.quota.Enforced(dir) {
		if project, err := d.quota.Project(dir); err == nil && isVolumeProject(project) {
			u.Bytes, u.Files, u.Limit, err = d.quota.Used(dir, project)
			return u, err
		}
	}
	bytes, _, err := disk.Used(filepath.Join(dir, dataDir), maxFiles)
	u.Bytes = bytes
	return u, err
}

// Limit sets a file system quota on a persistent volume. It returns false if the file system does
// not enforce quotas.
func (s *Store) Limit(id string, bytes int64) (enforced bool, err error) {
	if err := validateNames(id); err != nil {
		return false, err
	}
	if s.backend(id) == s.Mirrored {
		return true, nil // the size of its device
	}
	dir := s.persistent(id)
	if !s.quota.Enforced(dir) {
		return false, nil
	}
	project, err := s.quota.Project(dir)
	if err != nil {
		return false, err
	}
	if !isVolumeProject(project) {
		if project, err = s.freeProject(id); err != nil {
			return false, err
		}
		// Set the limit first, because a directory that has a project is assumed to be fully set
		// up.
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

// ClearReplicaLimits removes the quota from volumes that have become replicas. Their new owner enforces the
// size.
func (s *Store) ClearReplicaLimits() error {
	replicas, err := filepath.Glob(filepath.Join(s.cfg.KeepDir, ".copies", "*"))
	if err != nil || len(replicas) == 0 || !s.quota.Enforced(s.cfg.KeepDir) {
		return err
	}
	var errs []error
	for _, dir := range replicas {
		project, err := s.quota.Project(dir)
		if err != nil || !isVolumeProject(project) {
			errs = append(errs, ignoreGone(err))
			continue
		}
		if _, _, limit, err := s.quota.Used(dir, project); err != nil || limit > 0 {
			errs = append(errs, err, s.quota.Limit(dir, project, 0))
		}
	}
	return errors.Join(errs...)
}

func isVolumeProject(project uint32) bool {
	return project >= firstProject && project-firstProject < projectCount
}

// freeProject chooses a project ID that no other directory in the store uses. It remembers the
// choice in memory, because the ID appears on the volume's directory only when Assign finishes, and
// Limit can race with assignProject.
func (s *Store) freeProject(id string) (uint32, error) {
	s.projectsMu.Lock()
	defer s.projectsMu.Unlock()
	taken := map[uint32]bool{}
	for other, project := range s.projects {
		if other != id {
			taken[project] = true
		}
	}
	for _, pattern := range []string{"*", ".*/*"} { // volumes and replicas; a replica may once have been a volume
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
	_, _ = sum.Write([]byte(id)) // never fails
	for i := range uint32(projectCount) {
		if project := firstProject + (sum.Sum32()+i)%projectCount; !taken[project] {
			s.projects[id] = project
			return project, nil
		}
	}
	return 0, errors.New("no free quota project ID for the volume")
}

// Disk returns the usable and the free bytes of the file system that holds the persistent volumes.
func (s *Store) Disk() (size, free int64, err error) {
	if err := s.Present(); err != nil {
		return 0, 0, err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(s.cfg.KeepDir, &st); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: s.cfg.KeepDir, Err: err}
	}
	used, total := disk.InUse(&st)
	return int64(total), int64(total - used), nil
}
