package runc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
)

// shmOptions are the mount options of a Pod's /dev/shm.
const shmOptions = "mode=1777,size=65536k"

// Prepare creates a Pod's sandbox.
func (d *Driver) Prepare(ctx context.Context, s container.Sandbox) error {
	if err := checkPod(s.Pod); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	defer d.pods.lock(s.Pod)()
	if err := d.prepare(s); err != nil {
		return fmt.Errorf("prepare sandbox of %s: %w", s.Pod, err)
	}
	return nil
}

func (d *Driver) prepare(s container.Sandbox) error {
	if d.sandboxID(s.Pod) == "" {
		d.expectStart()
	}
	d.setReleased(s.Pod, false)
	spec := network.Spec{
		Name: s.Pod, Hostname: s.Hostname, Domainname: s.Domainname, Host: s.HostNetwork,
		Address: s.Address, MTU: s.MTU, Resolver: s.Resolver, GatewayTo: s.GatewayTo,
	}
	if s.Users {
		var err error
		if spec.Users, err = d.setUpUsers(s.Pod); err != nil {
			return err
		}
	}
	if err := d.namespaces.Set(spec); err != nil {
		return err
	}
	if err := d.createSharedFiles(s); err != nil {
		return err
	}
	if existing, err := d.sandbox(s.Pod); err == nil && existing == s {
		return nil
	}
	if err := d.groups.setWeight(d.podCgroup(s.Pod), podShares(s.CPUShares)); err != nil {
		return err
	}
	if err := os.MkdirAll(d.podDir(s.Pod), 0o700); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(d.podDir(s.Pod), sandboxFile), s, atomicfile.WriteUnsynced); err != nil {
		return err
	}
	d.cacheSandbox(s)
	return nil
}

// cacheSandbox caches a sandbox that is on disk, so that listing Pods does not read one file per
// Pod. The caller must hold the Pod's lock or have exclusive access to d.
func (d *Driver) cacheSandbox(s container.Sandbox) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sandboxes[s.Pod] = s
}

// sandbox returns a Pod's sandbox from the cache or from disk.
func (d *Driver) sandbox(pod string) (container.Sandbox, error) {
	d.mu.Lock()
	s, ok := d.sandboxes[pod]
	d.mu.Unlock()
	if ok {
		return s, nil
	}
	err := readJSON(filepath.Join(d.podDir(pod), sandboxFile), &s)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("sandbox of %s: %w", pod, container.ErrNotFound)
	}
	return s, err
}

// sandboxIDFile is the file in the Pod's shared directory that holds the sandbox ID. The file
// disappears with the sandbox, so the next sandbox gets a new ID.
const sandboxIDFile = "birth"

// sandboxID returns the random ID of a Pod's current sandbox, or "" if there is none.
func (d *Driver) sandboxID(pod string) string {
	text, err := os.ReadFile(filepath.Join(d.sharedDir(pod), sandboxIDFile))
	if err != nil {
		return ""
	}
	return string(text)
}

// createSharedFiles creates the sandbox ID and the /dev/shm that a Pod's containers share.
func (d *Driver) createSharedFiles(s container.Sandbox) error {
	dir := d.sharedDir(s.Pod)
	shm := filepath.Join(dir, "shm")
	if err := os.MkdirAll(shm, 0o711); err != nil {
		return err
	}
	if d.sandboxID(s.Pod) == "" {
		if err := atomicfile.WriteUnsynced(filepath.Join(dir, sandboxIDFile), []byte(rand.Text())); err != nil {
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

// ReleaseSandbox frees the kernel resources of a Pod whose containers have all exited. Without
// this, the Pod's mounts would be copied into the mount namespace of every container that starts
// later.
func (d *Driver) ReleaseSandbox(ctx context.Context, pod string) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	defer d.pods.lock(pod)()
	for _, b := range d.all(pod) {
		if !d.recordExit(b) {
			return fmt.Errorf("release sandbox of %s: container %s is running", pod, b.id.Name)
		}
		if err := d.lockAndFinish(ctx, b); err != nil {
			return fmt.Errorf("release sandbox of %s: %w", pod, err)
		}
	}
	d.setReleased(pod, true)
	if err := errors.Join(d.release(pod), d.shim.RemoveLease(pod)); err != nil {
		return fmt.Errorf("release sandbox of %s: %w", pod, err)
	}
	return nil
}

func (d *Driver) setReleased(pod string, released bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if released {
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

func (d *Driver) lockAndFinish(ctx context.Context, b *instance) error {
	defer d.ids.lock(b.id)()
	return d.finish(ctx, b)
}

// release frees the kernel resources of a Pod without running containers. It is idempotent.
func (d *Driver) release(pod string) error {
	return errors.Join(
		d.thaw(pod), d.removePause(pod), d.removeSocket(pod), unmountAll(filepath.Join(d.sharedDir(pod), "shm")), d.removeUsersDir(pod),
		unmountAll(d.sharedEtcDir(pod)), d.namespaces.Remove(pod), d.groups.remove(d.podCgroup(pod)),
	)
}

// RemoveSandbox deletes a Pod's namespaces, cgroup and directory, and any remaining containers.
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
		err = errors.Join(os.RemoveAll(d.sharedDir(pod)), os.RemoveAll(d.podDir(pod)), d.shim.RemoveLease(pod))
		d.mu.Lock()
		delete(d.lapsed, pod)
		delete(d.released, pod)
		d.mu.Unlock()
		d.users.release(pod)
	}
	if err != nil {
		return fmt.Errorf("remove sandbox of %s: %w", pod, err)
	}
	return nil
}

// Sandboxes returns the sandboxes on this node.
func (d *Driver) Sandboxes(ctx context.Context) ([]container.Sandbox, error) {
	pods, err := d.podsOnDisk()
	if err != nil {
		return nil, err
	}
	var out []container.Sandbox
	for _, pod := range pods {
		s, err := d.sandbox(pod)
		if errors.Is(err, container.ErrNotFound) || (err != nil && s.Pod == "") {
			s = container.Sandbox{Pod: pod} // incomplete; the caller should remove it
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b container.Sandbox) int { return cmp.Compare(a.Pod, b.Pod) })
	return out, ctx.Err()
}

// Dial connects to address from inside the Pod's network namespace.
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

// WaitIdle waits until the Pod has answered all pending connections to its TCP ports.
func (d *Driver) WaitIdle(ctx context.Context, pod string) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	if s, err := d.sandbox(pod); err != nil || s.HostNetwork {
		return err
	}
	return d.namespaces.WaitIdle(ctx, pod)
}

// AbortConnections closes TCP connections of a Pod that has its own network.
func (d *Driver) AbortConnections(pod string, connections []network.Connection) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	return d.namespaces.Abort(pod, connections)
}

// Listeners returns the listening TCP sockets of a Pod that has its own network.
func (d *Driver) Listeners(pod string) ([]netip.AddrPort, error) {
	if err := checkPod(pod); err != nil {
		return nil, err
	}
	return d.namespaces.Listeners(pod)
}

// UDPSockets returns the unconnected UDP sockets of a Pod that has its own network.
func (d *Driver) UDPSockets(pod string) ([]netip.AddrPort, error) {
	if err := checkPod(pod); err != nil {
		return nil, err
	}
	return d.namespaces.UDPSockets(pod)
}
