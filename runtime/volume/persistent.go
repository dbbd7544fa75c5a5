package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Layout of a persistent volume's directory. The directory is named after the volume's ID, and
// contains the data that Pods mount and an identity file.
const (
	dataDir        = "data"
	identityFile   = "volume.json"
	creatingPrefix = ".new-" // name prefix of a volume that is being created
)

// LayoutFiles is the number of entries in a mirrored volume's root that are not the user's: the data
// directory and the identity file.
const LayoutFiles = 2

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
	// Mirrored selects the Backend of mirrored volumes, which ignores the previous two fields.
	Mirrored bool
}

// ErrNoData is returned for a previously used volume whose data is not on this node.
var ErrNoData = errors.New("its data is not on this node")

// ErrNotReady means that a mirrored volume is not mounted yet, as after a boot.
var ErrNotReady = errors.New("the mirrored volume is not ready")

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
	if err := validateNames(pod, container, v.ID); err != nil {
		return "", err
	}
	defer s.lockVolume(v.ID)() // Pods that share a new volume must not create it concurrently
	root, err := s.attach(ctx, v)
	if err != nil {
		return "", err
	}
	return s.mountAttached(ctx, pod, container, number, v, root, sub)
}

// mountAttached prepares and mounts the data of the volume in root. The caller holds the volume's lock.
func (s *Store) mountAttached(ctx context.Context, pod, container string, number int, v Persistent, root, sub string) (string, error) {
	dir := filepath.Join(root, dataDir)
	if v.Populate && v.Seed != nil {
		if err := s.populate(ctx, v, root); err != nil {
			return "", err
		}
	}
	if err := applyGroup(root, v); err != nil {
		return "", err
	}
	if !v.Mirrored {
		s.repairIdentity(root) // applyGroup may have rewritten it
		if err := s.recordUse(pod, container, v.ID); err != nil {
			return "", err
		}
	}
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

// WithData calls use with the directory of a persistent volume that Pods mount. During the call, no
// container can mount the volume, and the node does not yield it.
func (s *Store) WithData(ctx context.Context, v Persistent, use func(dir string) error) error {
	if err := validateNames(v.ID); err != nil {
		return err
	}
	defer s.lockVolume(v.ID)()

	root, err := s.attach(ctx, v)
	if err != nil {
		return err
	}
	return use(filepath.Join(root, dataDir))
}

// attach returns the directory of a volume, which it creates if v.New allows that. The caller holds
// the volume's lock.
func (s *Store) attach(ctx context.Context, v Persistent) (string, error) {
	var backend Backend = directories{s}
	if v.Mirrored {
		backend = s.Mirrored
		if backend == nil {
			return "", errors.New("this node does not support mirrored volumes")
		}
	}
	root, err := backend.Attach(ctx, v)
	if errors.Is(err, fs.ErrNotExist) && v.New {
		if err := backend.Create(ctx, v, func(dir string) error { return s.initialize(ctx, v, dir) }); err != nil {
			return "", err
		}
		root, err = backend.Attach(ctx, v)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("volume %s: %w", v.ID, ErrNoData)
	}
	if err != nil {
		return "", err
	}
	return root, finishPopulate(root)
}

// lockVolume serializes the preparation and mounting of one volume.
func (s *Store) lockVolume(id string) (unlock func()) {
	value, _ := s.locks.LoadOrStore(id, new(sync.Mutex))
	mu := value.(*sync.Mutex)
	mu.Lock()
	return mu.Unlock
}

// readIdentity reads the identity of the volume in dir. It returns fs.ErrNotExist if the volume is
// missing, and another error if it is damaged.
func readIdentity(dir, id string) (identity, error) {
	var ident identity
	path := filepath.Join(dir, identityFile)
	body, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, statErr := os.Lstat(dir); statErr == nil {
			return ident, fmt.Errorf("%s has no %s", dir, identityFile)
		}
	}
	if err != nil {
		return ident, err
	}
	if err := json.Unmarshal(body, &ident); err != nil {
		return ident, fmt.Errorf("read %s: %w", path, err)
	}
	if ident.ID != id {
		return ident, fmt.Errorf("%s contains volume %q", dir, ident.ID)
	}
	return ident, nil
}

func (s *Store) readIdentity(id string) (identity, error) { return readIdentity(s.persistent(id), id) }

// initialize writes the content of a new volume to dir: either nothing or the files of v.Seed.
func (s *Store) initialize(ctx context.Context, v Persistent, dir string) error {
	data := filepath.Join(dir, dataDir)
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	if err := v.Root.apply(data); err != nil {
		return err
	}
	if v.Seed != nil {
		from, err := v.Seed(ctx)
		if err == nil {
			err = s.copyImage(ctx, from, v.ID, data)
		}
		if err == nil {
			err = syncAll(dir)
		}
		if err != nil {
			return fmt.Errorf("copy the image's files: %w", err)
		}
	}
	markGroup(data, 0) // a setgid bit from the image must not be mistaken for an fsGroup
	return writeIdentity(dir, identity{ID: v.ID, Generation: max(1, v.Generation)})
}

func (d directories) Create(_ context.Context, v Persistent, fill func(dir string) error) error {
	part := filepath.Join(d.cfg.KeepDir, creatingPrefix+v.ID)
	if err := os.RemoveAll(part); err != nil { // left by a killed agent; it was never mounted
		return err
	}
	if err := fill(part); err != nil {
		return errors.Join(err, os.RemoveAll(part))
	}
	if err := os.Rename(part, d.persistent(v.ID)); err != nil {
		return err
	}
	return atomicfile.SyncDir(d.cfg.KeepDir)
}

func (d directories) Attach(ctx context.Context, v Persistent) (string, error) {
	d.repairIdentity(d.persistent(v.ID))
	if err := d.find(ctx, v); err != nil {
		return "", err
	}
	d.repairIdentity(d.persistent(v.ID)) // a promotion has written it

	// A quota problem must not keep the Pod from starting. Limit reports the problem, and the next
	// mount tries again.
	_ = d.assignProject(v.ID)
	return d.persistent(v.ID), d.clearMoved(v.ID)
}

func writeIdentity(dir string, ident identity) error {
	body, err := json.Marshal(ident)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, identityFile), body)
}

// Kept lists the persistent volumes in a store's KeepDir, including those in the trash and the
// copies of mirrored volumes.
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
	copies, copiesErr := os.ReadDir(filepath.Join(keepDir, MirrorsDir))
	for _, e := range copies {
		if e.IsDir() && !strings.HasPrefix(e.Name(), ".") && !slices.Contains(out, e.Name()) {
			out = append(out, e.Name())
		}
	}
	if errors.Is(copiesErr, fs.ErrNotExist) {
		copiesErr = nil
	}
	return out, errors.Join(err, copiesErr)
}
