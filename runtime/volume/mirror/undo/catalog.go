package undo

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// CatalogFile lists the snapshots. It exists once the image has had one.
const CatalogFile = "snapshots.json"

// StoredCatalog returns CatalogFile with its duplicate.
func StoredCatalog(dir dupfile.Dir) dupfile.File {
	return dupfile.File{Dir: dir, Name: CatalogFile, Valid: json.Valid}
}

// A catalog is the content of CatalogFile.
type catalog struct {
	Snapshots []catalogEntry `json:"snapshots"` // oldest first
}

type catalogEntry struct {
	Info

	Files []fileID `json:"files"` // as in snapshot.files
}

// saveCatalog replaces the catalog durably. After an error, either version may be stored.
func (s *Store) saveCatalog(snapshots []*snapshot) error {
	var stored catalog
	for _, snap := range snapshots {
		entry := catalogEntry{Info: snap.info}
		for _, f := range snap.files {
			entry.Files = append(entry.Files, f.id)
		}
		stored.Snapshots = append(stored.Snapshots, entry)
	}

	body, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	return StoredCatalog(s.cfg.Disk).Write(body)
}

// readCatalog returns an empty catalog if both the file and its duplicate are missing or damaged.
func readCatalog(disk Disk) (catalog, error) {
	body, err := StoredCatalog(disk).Read()
	isLost := errors.Is(err, fs.ErrNotExist) || errors.Is(err, dupfile.ErrDamaged)
	if err != nil && !isLost {
		return catalog{}, err
	}

	var stored catalog
	if err := json.Unmarshal(body, &stored); err != nil {
		stored = catalog{} // Unmarshal may have set some fields
	}
	return stored, nil
}

// load opens the snapshots of the catalog, and removes the undo files that none of them uses.
func (s *Store) load() error {
	stored, err := readCatalog(s.cfg.Disk)
	if err != nil {
		return err
	}
	names, err := s.cfg.Disk.List()
	if err != nil {
		return err
	}

	// Older snapshots read through newer ones, so they share their damage.
	var damaged int
	var cause error
	for i, entry := range stored.Snapshots {
		snap, err := s.loadSnapshot(entry, names)
		s.snapshots = append(s.snapshots, snap)
		if err == nil {
			continue
		}

		if !isDamage(err) {
			return err // such as too many open files
		}
		damaged = i + 1
		cause = err
	}

	if err := s.lose(damaged, cause); err != nil {
		return err
	}

	s.removeUnused(names)
	s.findEmpty(s.snapshots)
	s.countLoadedChanges()
	return nil
}

// loadSnapshot opens the files of a snapshot. After an error, the result lets the caller remove
// them. names are the files that exist.
func (s *Store) loadSnapshot(entry catalogEntry, names []string) (*snapshot, error) {
	snap := &snapshot{info: entry.Info}
	if len(entry.Files) == 0 {
		return snap, fmt.Errorf("%w: it has no undo file", ErrDamaged)
	}

	var errs error
	if entry.Size > s.cfg.Image.Size() {
		errs = fmt.Errorf("%w: the image was deleted or truncated", ErrDamaged)
	}

	for _, id := range entry.Files {
		f := newFile(id)
		snap.files = append(snap.files, f)

		if !slices.Contains(names, id.name()) {
			errs = errors.Join(errs, fmt.Errorf("%w: %s is missing", ErrDamaged, id.name()))
			continue
		}
		if err := f.open(s.cfg.Disk); err != nil {
			errs = errors.Join(errs, err)
		}
	}
	return snap, errs
}

// removeUnused removes the undo files that an interrupted operation has left behind.
func (s *Store) removeUnused(names []string) {
	used := map[string]bool{}
	for _, snap := range s.snapshots {
		for _, f := range snap.files {
			used[f.id.name()] = true
		}
	}

	for _, name := range names {
		if strings.HasPrefix(name, FilePrefix) && !used[name] {
			_ = s.cfg.Disk.Remove(name) // the next Open tries again
		}
	}
}
