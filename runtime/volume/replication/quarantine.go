package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// If a lost owner returns after its volume has failed over, its data is quarantined rather than
// deleted. That data may be the newest that survives if the later owner is lost too.

// quarantineFile holds metadata in the directory of quarantined data.
const quarantineFile = "aside.json"

// maxQuarantineScan limits the number of files examined to find the time of the last write.
const maxQuarantineScan = 1_000_000

// Quarantined is a previous owner's data, kept under a name.
type Quarantined struct {
	ID         string
	Name       string
	Generation int64
	Since      time.Time
	Written    time.Time // time of the last write; zero if unknown
	Dir        string    // the data directory
}

// ListQuarantined lists the data that was quarantined when a volume changed owner.
func (s *Store) ListQuarantined() ([]Quarantined, error) {
	if err := s.checkPresent(); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(s.dir, quarantineDir, "*", "*", dataDir))
	if err != nil {
		return nil, err
	}
	var out []Quarantined
	var errs []error
	for _, data := range found {
		a, err := s.readQuarantined(filepath.Base(filepath.Dir(filepath.Dir(data))), filepath.Base(filepath.Dir(data)))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		out = append(out, a)
	}
	slices.SortFunc(out, func(a, b Quarantined) int { return strings.Compare(a.ID+"/"+a.Name, b.ID+"/"+b.Name) })
	return out, errors.Join(errs...)
}

func (s *Store) readQuarantined(id, name string) (Quarantined, error) {
	dir := filepath.Join(s.dir, quarantineDir, id, name)
	ident, err := readIdentity(dir, id)
	if err != nil {
		return Quarantined{}, err
	}
	info, err := os.Stat(filepath.Join(dir, identityFile))
	if err != nil {
		return Quarantined{}, err
	}
	var meta struct{ Written time.Time }
	if err := readJSON(filepath.Join(dir, quarantineFile), &meta); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Quarantined{}, err
	}
	return Quarantined{ID: id, Name: name, Generation: ident.Generation, Since: info.ModTime(), Written: meta.Written, Dir: filepath.Join(dir, dataDir)}, nil
}

// Origin returns the replica from which the local volume was promoted. It returns the zero value
// for a volume that was created here.
func (s *Store) Origin(id string) (Replica, error) {
	if err := validateNames(id); err != nil {
		return Replica{}, err
	}
	var c Replica
	if err := readState(s.volumePath(id, replicaFile), &c); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Replica{}, err
	}
	return c, nil
}

// ReadQuarantined calls use with the volume's quarantined data that has the given name.
func (s *Store) ReadQuarantined(ctx context.Context, id, name string, use func(ctx context.Context, a Quarantined) error) error {
	if err := validateNames(id, name); err != nil {
		return err
	}
	ctx, release, err := s.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	a, err := s.readQuarantined(id, name)
	if err != nil {
		return err
	}
	return use(ctx, a)
}

// PromoteQuarantined turns the named quarantined data into the volume, with a generation that must
// exceed all known ones. It is idempotent: it does nothing if the local volume already has that
// generation.
func (s *Store) PromoteQuarantined(ctx context.Context, id, name string, generation int64) error {
	if err := validateNames(id, name); err != nil {
		return err
	}
	_, release, err := s.preempt(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	switch ident, err := readIdentity(s.volumePath(id), id); {
	case err == nil && ident.Generation >= generation:
		return nil
	case err == nil:
		return fmt.Errorf("volume %s has generation %d on this node, older than %d: %w", id, ident.Generation, generation, ErrOwned)
	case !errors.Is(err, ErrNoVolume):
		return err
	}
	dir := filepath.Join(s.dir, quarantineDir, id, name)
	ident, err := readIdentity(dir, id)
	if err != nil {
		return err
	}
	if unfinished, err := s.state(id); err == nil && unfinished.Number == 0 {
		if err := removeTree(s.replicaPath(id)); err != nil { // incomplete replica from the later owner, which is lost
			return err
		}
	}
	ident.Generation = generation
	if err := writeJSON(filepath.Join(dir, identityFile), ident); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(dir, quarantineFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.move(dir, s.volumePath(id))
}

// RemoveQuarantined deletes quarantined data.
func (s *Store) RemoveQuarantined(id, name string) error {
	if err := validateNames(id, name); err != nil {
		return err
	}
	if err := removeTree(filepath.Join(s.dir, quarantineDir, id, name)); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(s.dir, quarantineDir, id)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func (s *Store) quarantine(id, name string) error {
	now := time.Now()
	if at := lastWrite(s.volumePath(id, dataDir), now); !at.IsZero() {
		if err := writeJSON(s.volumePath(id, quarantineFile), struct{ Written time.Time }{at}); err != nil {
			return err
		}
	}
	if err := os.Chtimes(s.volumePath(id, identityFile), now, now); err != nil { // the mtime records when it was quarantined
		return err
	}
	return s.move(s.volumePath(id), filepath.Join(s.dir, quarantineDir, id, name))
}

// errTooManyFiles stops a walk that exceeds maxQuarantineScan.
var errTooManyFiles = errors.New("too many files")

// lastWrite returns the time of the last change under dir. It uses ctime, which programs cannot
// set. It returns the zero time if there are too many files.
func lastWrite(dir string, now time.Time) (last time.Time) {
	remaining := maxQuarantineScan
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		remaining--
		if remaining < 0 {
			return errTooManyFiles
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			if at := time.Unix(st.Ctim.Unix()); at.After(last) && !at.After(now) { // ignore times in the future, from a wrong clock
				last = at
			}
		}
		return nil
	})
	if err != nil {
		return time.Time{}
	}
	return last
}
