package runc

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
)

// A Pod with a user namespace gets an exclusive range of 65,536 host IDs. The ranges lie between
// 0x70000000 and 0x7ffdffff, which systemd leaves unassigned (https://systemd.io/UIDS-GIDS). These
// IDs never appear on disk: the Pod sees its image and volumes through ID-mapped mounts.
const (
	firstUserBase = 0x70000000
	lastUserBase  = 0x7ffd0000

	usersFile = "users" // in the Pod's state directory
)

// userRanges allocates ID ranges to Pods.
type userRanges struct {
	mu    sync.Mutex
	byPod map[string]uint32 // first ID of each Pod's range
	taken map[uint32]bool
	next  uint32
}

func newUserRanges() *userRanges {
	return &userRanges{byPod: map[string]uint32{}, taken: map[uint32]bool{}, next: firstUserBase}
}

// allocate returns a Pod's ID range, allocating one if necessary. Ranges are allocated in
// round-robin order, to delay their reuse.
func (r *userRanges) allocate(pod string) (uint32, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if base := r.byPod[pod]; base > 0 {
		return base, nil
	}
	for range (lastUserBase-firstUserBase)/network.UserCount + 1 {
		base := r.next
		r.next += network.UserCount
		if r.next > lastUserBase {
			r.next = firstUserBase
		}
		if !r.taken[base] {
			r.byPod[pod] = base
			r.taken[base] = true
			return base, nil
		}
	}
	return 0, errors.New("this node has no free user ID range")
}

// restore records a range that was allocated earlier. It fails if the range is invalid or belongs
// to another Pod.
func (r *userRanges) restore(pod string, base uint32) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if base < firstUserBase || base > lastUserBase || base%network.UserCount != 0 || r.taken[base] && r.byPod[pod] != base {
		return fmt.Errorf("the user ID range starting at %d is not available for Pod %s", base, pod)
	}
	r.byPod[pod] = base
	r.taken[base] = true
	return nil
}

func (r *userRanges) release(pod string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.taken, r.byPod[pod])
	delete(r.byPod, pod)
}

// Features returns the optional features that this node supports.
func (d *Driver) Features() container.Features { return container.Features{Users: d.host.users} }

// userBase returns the first host ID of a Pod's user namespace, or 0 if it has none.
func (d *Driver) userBase(pod string) uint32 {
	d.users.mu.Lock()
	defer d.users.mu.Unlock()
	return d.users.byPod[pod]
}

// adoptUsers restores the Pods' ID ranges from disk. A Pod whose file is unreadable, for example
// after a power failure, loses its namespaces and gets a new range.
func (d *Driver) adoptUsers(pods []string) {
	for _, pod := range pods {
		path := filepath.Join(d.podDir(pod), usersFile)
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var base uint64
		if err == nil {
			base, err = strconv.ParseUint(string(text), 10, 32)
		}
		if err == nil {
			err = d.users.restore(pod, uint32(base))
		}
		if err == nil {
			continue
		}
		d.log.Warn("failed to read the Pod's user ID range; the Pod will get a new range", "pod", pod, "err", err)
		if err := errors.Join(d.namespaces.Remove(pod), os.Remove(path)); err != nil {
			d.log.Error("failed to remove the Pod's user ID range", "pod", pod, "err", err)
		}
	}
}

// setUpUsers allocates a sandbox's ID range and creates the directory for the sandbox's root
// mounts. A separate directory is needed because the Pod's users cannot traverse the driver's own
// directories. Other Pods cannot traverse the new directory.
func (d *Driver) setUpUsers(pod string) (uint32, error) {
	if err := d.host.users; err != nil {
		return 0, fmt.Errorf("this node does not support user namespaces: %w", err)
	}
	base, err := d.users.allocate(pod)
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll(d.podDir(pod), 0o700); err != nil {
		return 0, err
	}
	path := filepath.Join(d.podDir(pod), usersFile)
	if _, err := os.Stat(path); err != nil {
		if err := atomicfile.WriteUnsynced(path, strconv.AppendUint(nil, uint64(base), 10)); err != nil {
			return 0, err
		}
	}
	d.cfg.step("users")
	return base, d.createUsersDir(pod, base)
}

func (d *Driver) usersDir(pod string) string { return filepath.Join(d.cfg.UsersDir, pod) }

// UsersDir returns Config.UsersDir for the agent with the given data directory. The path is
// traversable by all users, and differs for each agent on a host.
func UsersDir(data string) string {
	sum := sha256.Sum256([]byte(data))
	return filepath.Join("/run/skein-users", hex.EncodeToString(sum[:6]))
}

// createUsersDir creates the directory for a Pod's root mounts. For the first Pod, it also creates
// the parent directory as a private tmpfs, so that mounts inside the parent do not propagate.
func (d *Driver) createUsersDir(pod string, base uint32) error {
	d.users.mu.Lock()
	defer d.users.mu.Unlock()
	for _, target := range []string{filepath.Dir(d.cfg.UsersDir), d.cfg.UsersDir} {
		err := os.Mkdir(target, 0o711)
		if err == nil {
			err = os.Chmod(target, 0o711)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if err := network.MountPrivate(d.cfg.UsersDir); err != nil {
		return err
	}
	if err := os.Chmod(d.cfg.UsersDir, 0o711); err != nil {
		return err
	}
	dir := d.usersDir(pod)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chown(dir, int(base), int(base))
}

// closeUsersDir removes Config.UsersDir if that directory is empty. It holds the lock, so that it
// cannot race with the creation of a Pod's directory.
func (d *Driver) closeUsersDir() error {
	d.users.mu.Lock()
	defer d.users.mu.Unlock()
	list, err := os.ReadDir(d.cfg.UsersDir)
	if err != nil || len(list) > 0 {
		return ignoreMissing(err)
	}
	if err := unmountAndRemove(d.cfg.UsersDir); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(d.cfg.UsersDir)) // fails if other agents use it
	return nil
}

// sweepUsers removes the directories of Pods that no longer exist.
func (d *Driver) sweepUsers(known []string) {
	list, err := os.ReadDir(d.cfg.UsersDir)
	errs := []error{ignoreMissing(err)}
	for _, e := range list {
		if !slices.Contains(known, e.Name()) {
			errs = append(errs, d.removeUsersDir(e.Name()))
		}
	}
	if err := errors.Join(append(errs, d.closeUsersDir())...); err != nil {
		d.log.Warn("failed to remove user namespace directories of deleted Pods", "err", err)
	}
}

func (d *Driver) removeUsersDir(pod string) error {
	if d.cfg.UsersDir == "" {
		return nil
	}
	dir := d.usersDir(pod)
	list, err := os.ReadDir(dir)
	if err != nil {
		return ignoreMissing(err)
	}
	for _, e := range list {
		if err := unmountAndRemove(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return errors.Join(os.Remove(dir), d.closeUsersDir())
}

// exposedRoot returns the path at which a Pod's mapped users can reach a container's root.
func (d *Driver) exposedRoot(id container.ID) string {
	return filepath.Join(d.usersDir(id.Pod), id.Name+"."+strconv.Itoa(id.Attempt))
}

func (d *Driver) exposeRoot(id container.ID) error {
	target := d.exposedRoot(id)
	if err := os.MkdirAll(target, 0o700); err != nil {
		return err
	}
	if err := unix.Mount(d.rootfs(id), target, "", unix.MS_BIND, ""); err != nil {
		return &fs.PathError{Op: "bind", Path: target, Err: err}
	}
	return nil
}

func (d *Driver) unexposeRoot(id container.ID) error {
	if d.cfg.UsersDir == "" {
		return nil
	}
	return unmountAndRemove(d.exposedRoot(id))
}

func unmountAndRemove(target string) error {
	if err := unmountAll(target); err != nil {
		return err
	}
	return ignoreMissing(os.Remove(target))
}
