package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// Layout of a persistent volume's directory. The directory is named after the volume's ID, and
// contains the data that Pods mount and an identity file.
const (
	dataDir        = "data"
	identityFile   = "volume.json"
	creatingPrefix = ".new-" // name prefix of a volume that is being created
)

// Persistent describes a volume that outlives Pods.
type Persistent struct {
	ID string
	// New allows creating the volume if it does not exist. Otherwise a missing volume is an error:
	// its data is lost or on another node, and an empty directory must not take its place.
	New   bool
	Owner Owner
	// Seed, if not nil, returns the initial content for a newly created volume.
	Seed func(context.Context) (ImageDir, error)
	// Populate also applies Seed to an existing volume that is empty.
	Populate bool
	// Root is the owner and mode of a new volume before Seed is applied. If nil, any user may
	// write.
	Root *Root
	// Generation is the expected ownership generation. A local replica is promoted to this
	// generation, and data from a previous owner is not mounted. 0 accepts any local volume.
	Generation int64
	// Quarantined names a previous owner's quarantined data to promote to this generation. If it is
	// empty, the replica is promoted.
	Quarantined string
}

// ErrNoData is returned for a previously used volume whose data is not on this node.
var ErrNoData = errors.New("its data is not on this node")

// identity is the content of identityFile.
type identity struct {
	ID         string `json:"id"`
	Generation int64  `json:"generation"`      // increased on each promotion
	Group      int64  `json:"group,omitempty"` // fsGroup that was last applied
}

func (s *Store) persistent(id string, parts ...string) string {
	return filepath.Join(append([]string{s.cfg.KeepDir, id}, parts...)...)
}

// Persistent mounts a persistent volume, or the subPath sub within it, at a per-container mount
// point and returns that mount point.
func (s *Store) Persistent(ctx context.Context, pod, container string, number int, v Persistent, sub string) (string, error) {
	if err := validateNames(v.ID); err != nil {
		return "", err
	}
	defer s.lockVolume(v.ID)() // Pods that share a new volume must not create it concurrently
	ident, err := s.find(ctx, v)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("volume %s: %w", v.ID, ErrNoData)
	}
	if err != nil {
		return "", err
	}
	if err := s.clearMoved(v.ID); err != nil {
		return "", err
	}
	if v.Populate && v.Seed != nil {
		if err := s.populate(ctx, v); err != nil {
			return "", err
		}
	}
	if err := s.applyGroup(ident, v.Owner); err != nil {
		return "", err
	}
	// A quota problem must not keep the Pod from starting. Limit reports the problem, and the next
	// mount tries again.
	_ = s.assignProject(v.ID)
	dir := s.persistent(v.ID, dataDir)
	if sub != "" {
		return s.Sub(pod, container, number, dir, sub)
	}
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return "", &fs.PathError{Op: "open volume", Path: dir, Err: err}
	}
	defer unix.Close(fd)
	return s.mountAt(fd, pod, subDir, container, number)
}

// lockVolume serializes the preparation and mounting of one volume.
func (s *Store) lockVolume(id string) (unlock func()) {
	value, _ := s.locks.LoadOrStore(id, new(sync.Mutex))
	mu := value.(*sync.Mutex)
	mu.Lock()
	return mu.Unlock
}

// readIdentity reads a volume's identity. It returns fs.ErrNotExist if the volume is missing, and
// another error if it is damaged.
func (s *Store) readIdentity(id string) (identity, error) {
	var ident identity
	body, err := os.ReadFile(s.persistent(id, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		if _, statErr := os.Lstat(s.persistent(id)); statErr == nil {
			return ident, fmt.Errorf("%s has no %s", s.persistent(id), identityFile)
		}
	}
	if err != nil {
		return ident, err
	}
	if err := json.Unmarshal(body, &ident); err != nil {
		return ident, fmt.Errorf("read %s: %w", s.persistent(id, identityFile), err)
	}
	if ident.ID != id {
		return ident, fmt.Errorf("%s contains volume %q", s.persistent(id), ident.ID)
	}
	return ident, nil
}

// create creates a volume atomically, either empty or with the files of v.Seed.
func (s *Store) create(ctx context.Context, v Persistent) (identity, error) {
	id, seed := v.ID, v.Seed
	ident := identity{ID: id, Generation: max(1, v.Generation)}
	part := filepath.Join(s.cfg.KeepDir, creatingPrefix+id)
	if err := os.RemoveAll(part); err != nil { // left by a killed agent; it was never mounted
		return ident, err
	}
	data := filepath.Join(part, dataDir)
	if err := os.MkdirAll(data, 0o700); err != nil {
		return ident, err
	}
	if err := v.Root.apply(data); err != nil {
		return ident, err
	}
	if seed != nil {
		from, err := seed(ctx)
		if err == nil {
			err = s.copyImage(ctx, from, id, data)
		}
		if err == nil {
			err = syncAll(part)
		}
		if err != nil {
			return ident, errors.Join(fmt.Errorf("copy the image's files: %w", err), os.RemoveAll(part))
		}
	}
	markGroup(data, 0) // a setgid bit from the image must not be mistaken for an fsGroup
	if err := s.writeIdentity(part, ident); err != nil {
		return ident, err
	}
	if err := os.Rename(part, s.persistent(id)); err != nil {
		return ident, err
	}
	return ident, atomicfile.SyncDir(s.cfg.KeepDir)
}

func (s *Store) writeIdentity(dir string, ident identity) error {
	body, err := json.Marshal(ident)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, identityFile), body)
}

// Kept lists the persistent volumes in a store's KeepDir, including those in the trash.
func Kept(keepDir string) ([]string, error) {
	if err := checkMarkers(keepDir); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(keepDir, "*", identityFile))
	var out []string
	for _, path := range found {
		if name := filepath.Base(filepath.Dir(path)); !strings.HasPrefix(name, creatingPrefix) {
			out = append(out, strings.TrimPrefix(name, trashPrefix))
		}
	}
	return out, err
}
