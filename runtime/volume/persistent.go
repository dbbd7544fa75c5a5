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

// What a persistent volume is made of, in a folder with its ID: what Pods mount, and beside
// it who it is.
const (
	dataDir      = "data"
	identityFile = "volume.json"
	unmade       = ".new-" // begins the name of one that is being made
)

// A Persistent names a volume that outlives Pods.
type Persistent struct {
	ID string
	// New allows to make it where there is none. Without it a missing volume is an error:
	// its data is lost or elsewhere, and an empty folder must not stand for it.
	New   bool
	Owner Owner
	// Begin is what a volume has that is made now; nil: nothing.
	Begin func(context.Context) (ImageFolder, error)
	// Populate also applies Begin to an existing volume that is empty.
	Populate bool
	// Root is the owner and mode of a new volume, before Begin. Nil lets any user write.
	Root *Root
	// Generation is that of the volume's owner: a copy that is here goes on as the volume, and
	// what an earlier owner left is not mounted. 0: whatever is here.
	Generation int64
	// Aside is the name under which an earlier owner's data was set aside here that goes on as the
	// volume of this generation; empty: its copy does.
	Aside string
}

// ErrNoData is returned of a volume that has been used and is not on this machine.
var ErrNoData = errors.New("its data is not on this node")

// identity is what is written down of a persistent volume.
type identity struct {
	ID         string `json:"id"`
	Generation int64  `json:"generation"`      // raised by whoever goes on from a copy
	Group      int64  `json:"group,omitempty"` // that all of it was given to last
}

func (s *Store) persistent(id string, parts ...string) string {
	return filepath.Join(append([]string{s.cfg.KeepDir, id}, parts...)...)
}

// Persistent mounts a volume that outlives Pods, or what sub names in it, at a place of the
// container's own, and returns that.
func (s *Store) Persistent(ctx context.Context, pod, container string, number int, v Persistent, sub string) (string, error) {
	if err := plainName(v.ID); err != nil {
		return "", err
	}
	defer s.lockVolume(v.ID)() // Pods that share a new volume must not create it concurrently
	who, err := s.find(ctx, v)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("volume %s: %w", v.ID, ErrNoData)
	}
	if err != nil {
		return "", err
	}
	if err := s.stay(v.ID); err != nil {
		return "", err
	}
	if v.Populate && v.Begin != nil {
		if err := s.populate(ctx, v); err != nil {
			return "", err
		}
	}
	if err := s.applyGroup(who, v.Owner); err != nil {
		return "", err
	}
	// A quota problem must not keep the Pod from starting. Limit reports it, and the next mount retries.
	_ = s.enroll(v.ID)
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

// identify reads who a volume is. What is not there does not exist; what is damaged is
// another error.
func (s *Store) identify(id string) (identity, error) {
	var who identity
	body, err := os.ReadFile(s.persistent(id, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		if _, there := os.Lstat(s.persistent(id)); there == nil {
			return who, fmt.Errorf("%s has no %s", s.persistent(id), identityFile)
		}
	}
	if err != nil {
		return who, err
	}
	if err := json.Unmarshal(body, &who); err != nil {
		return who, fmt.Errorf("read %s: %w", s.persistent(id, identityFile), err)
	}
	if who.ID != id {
		return who, fmt.Errorf("%s holds volume %q", s.persistent(id), who.ID)
	}
	return who, nil
}

// make creates a volume atomically, either empty or with the files of v.Begin.
func (s *Store) make(ctx context.Context, v Persistent) (identity, error) {
	id, begin := v.ID, v.Begin
	who := identity{ID: id, Generation: max(1, v.Generation)}
	part := filepath.Join(s.cfg.KeepDir, unmade+id)
	if err := os.RemoveAll(part); err != nil { // of an agent that was killed: nobody has mounted it
		return who, err
	}
	data := filepath.Join(part, dataDir)
	if err := os.MkdirAll(data, 0o700); err != nil {
		return who, err
	}
	if err := v.Root.apply(data); err != nil {
		return who, err
	}
	if begin != nil {
		from, err := begin(ctx)
		if err == nil {
			err = s.copyImage(ctx, from, id, data)
		}
		if err == nil {
			err = syncAll(part)
		}
		if err != nil {
			return who, errors.Join(fmt.Errorf("copy the image's files: %w", err), os.RemoveAll(part))
		}
	}
	markGroup(data, 0) // the setgid bit of an image's directory is not a sign of an fsGroup
	if err := s.writeIdentity(part, who); err != nil {
		return who, err
	}
	if err := os.Rename(part, s.persistent(id)); err != nil {
		return who, err
	}
	return who, atomicfile.SyncDir(s.cfg.KeepDir)
}

func (s *Store) writeIdentity(dir string, who identity) error {
	body, err := json.Marshal(who)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, identityFile), body)
}

// Kept lists the persistent volumes in a folder that was a store's KeepDir, those in the bin
// among them.
func Kept(keepDir string) ([]string, error) {
	if err := present(keepDir); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(keepDir, "*", identityFile))
	var out []string
	for _, path := range found {
		if name := filepath.Base(filepath.Dir(path)); !strings.HasPrefix(name, unmade) {
			out = append(out, strings.TrimPrefix(name, inBin))
		}
	}
	return out, err
}
