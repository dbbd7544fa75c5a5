package runc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
)

// shmOptions are those of the /dev/shm that a Pod's containers share.
const shmOptions = "mode=1777,size=65536k"

// Prepare makes the sandbox of a Pod.
func (d *Driver) Prepare(ctx context.Context, s container.Sandbox) error {
	if err := checkPod(s.Pod); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	defer d.pods.lock(s.Pod)()
	if err := d.prepare(s); err != nil {
		return fmt.Errorf("prepare the sandbox of %s: %w", s.Pod, err)
	}
	return nil
}

func (d *Driver) prepare(s container.Sandbox) error {
	if d.birth(s.Pod) == "" {
		d.expectStart()
	}
	d.setReleased(s.Pod, false)
	spec := network.Spec{Name: s.Pod, Hostname: s.Hostname, Domainname: s.Domainname, Host: s.HostNetwork, Address: s.Address, MTU: s.MTU, Resolver: s.Resolver}
	if s.Users {
		var err error
		if spec.Users, err = d.makeUsers(s.Pod); err != nil {
			return err
		}
	}
	if err := d.namespaces.Set(spec); err != nil {
		return err
	}
	if err := d.shareFiles(s); err != nil {
		return err
	}
	if have, err := d.sandbox(s.Pod); err == nil && have == s {
		return nil
	}
	if err := d.groups.weigh(d.podCgroup(s.Pod), cpuShares(s.CPUShares)); err != nil {
		return err
	}
	if err := os.MkdirAll(d.podDir(s.Pod), 0o700); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(d.podDir(s.Pod), sandboxFile), s, atomicfile.WriteUnsynced); err != nil {
		return err
	}
	d.keepSandbox(s)
	return nil
}

// keepSandbox remembers a sandbox that is on disk, so that a look at all Pods reads no
// file for each. The caller holds the Pod, or alone has the driver.
func (d *Driver) keepSandbox(s container.Sandbox) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sandboxes[s.Pod] = s
}

// sandbox is a Pod's sandbox, as it is on disk.
func (d *Driver) sandbox(pod string) (container.Sandbox, error) {
	d.mu.Lock()
	s, ok := d.sandboxes[pod]
	d.mu.Unlock()
	if ok {
		return s, nil
	}
	err := readJSON(filepath.Join(d.podDir(pod), sandboxFile), &s)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("the sandbox of %s: %w", pod, container.ErrNotFound)
	}
	return s, err
}

// birthFile is beside what the containers of a Pod share: gone with the sandbox,
// and another in the next.
const birthFile = "birth"

// birth names the present sandbox of a Pod, at random. Empty: it has none.
func (d *Driver) birth(pod string) string {
	text, err := os.ReadFile(filepath.Join(d.shared(pod), birthFile))
	if err != nil {
		return ""
	}
	return string(text)
}

// shareFiles makes what the Pod's containers share besides namespaces: its /dev/shm.
func (d *Driver) shareFiles(s container.Sandbox) error {
	dir := d.shared(s.Pod)
	shm := filepath.Join(dir, "shm")
	if err := os.MkdirAll(shm, 0o711); err != nil {
		return err
	}
	if d.birth(s.Pod) == "" {
		if err := atomicfile.WriteUnsynced(filepath.Join(dir, birthFile), []byte(rand.Text())); err != nil {
			return err
		}
	}
	var st unix.Statfs_t
	if err := unix.Statfs(shm, &st); err != nil {
		return err
	}
	if st.Type != unix.TMPFS_MAGIC || !isMountPoint(shm) {
		if err := unix.Mount("shm", shm, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, shmOptions); err != nil {
			return &fs.PathError{Op: "mount", Path: shm, Err: err}
		}
	}
	return nil
}

func isMountPoint(path string) bool {
	var st unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// ReleaseSandbox gives back what a Pod holds of the kernel whose containers have all
// ended: every mount of it would be copied for each container that starts after it.
func (d *Driver) ReleaseSandbox(ctx context.Context, pod string) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	defer d.pods.lock(pod)()
	for _, b := range d.all(pod) {
		if !d.record(b) {
			return fmt.Errorf("release the sandbox of %s: container %s runs", pod, b.id.Name)
		}
		if err := d.finishOnce(ctx, b); err != nil {
			return fmt.Errorf("release the sandbox of %s: %w", pod, err)
		}
	}
	d.setReleased(pod, true)
	if err := errors.Join(d.release(pod), d.shim.RemoveLease(pod)); err != nil {
		return fmt.Errorf("release the sandbox of %s: %w", pod, err)
	}
	return nil
}

func (d *Driver) setReleased(pod string, yes bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if yes {
		d.released[pod] = true
	} else {
		delete(d.released, pod)
	}
}

func (d *Driver) isReleased(pod string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released[pod]
}

func (d *Driver) finishOnce(ctx context.Context, b *instance) error {
	defer d.ids.lock(b.id)()
	return d.finish(ctx, b)
}

// release takes away what the kernel has of a Pod without containers. It may be repeated.
func (d *Driver) release(pod string) error {
	return errors.Join(
		d.thaw(pod), d.removePause(pod), unmountAll(filepath.Join(d.shared(pod), "shm")), d.removeUsersDir(pod),
		d.namespaces.Remove(pod), d.groups.remove(d.podCgroup(pod)),
	)
}

// RemoveSandbox lets go of a Pod's namespaces, its cgroup and its folder, with
// any container that is left in it.
func (d *Driver) RemoveSandbox(ctx context.Context, pod string) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	defer d.pods.lock(pod)()
	ids, err := d.containersOnDisk(pod)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if err := d.Remove(ctx, id); err != nil {
			return err
		}
	}
	if err = d.release(pod); err == nil {
		d.mu.Lock()
		delete(d.sandboxes, pod)
		d.mu.Unlock()
		err = errors.Join(os.RemoveAll(d.shared(pod)), os.RemoveAll(d.podDir(pod)), d.shim.RemoveLease(pod))
		d.mu.Lock()
		delete(d.lapsed, pod)
		delete(d.released, pod)
		d.mu.Unlock()
		d.users.give(pod)
	}
	if err != nil {
		return fmt.Errorf("remove the sandbox of %s: %w", pod, err)
	}
	return nil
}

// Sandboxes reports the Pods that have a sandbox here.
func (d *Driver) Sandboxes(ctx context.Context) ([]container.Sandbox, error) {
	pods, err := d.podsOnDisk()
	if err != nil {
		return nil, err
	}
	var out []container.Sandbox
	for _, pod := range pods {
		s, err := d.sandbox(pod)
		if errors.Is(err, container.ErrNotFound) || (err != nil && s.Pod == "") {
			s = container.Sandbox{Pod: pod} // broken off: for the caller to remove
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b container.Sandbox) int { return cmp.Compare(a.Pod, b.Pod) })
	return out, ctx.Err()
}

// Dial connects from inside the Pod's network.
func (d *Driver) Dial(ctx context.Context, pod, nw, address string) (net.Conn, error) {
	if err := checkPod(pod); err != nil {
		return nil, err
	}
	s, err := d.sandbox(pod)
	if err != nil {
		return nil, err
	}
	if s.HostNetwork {
		return new(net.Dialer).DialContext(ctx, nw, address)
	}
	return d.namespaces.Dial(ctx, pod, nw, address)
}

// Quiet waits until the Pod's programs have answered whoever came to their TCP ports.
func (d *Driver) Quiet(ctx context.Context, pod string) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	if s, err := d.sandbox(pod); err != nil || s.HostNetwork {
		return err
	}
	return d.namespaces.Quiet(ctx, pod)
}
