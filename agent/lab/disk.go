package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/disk/loopdev"
)

// Files of a node's virtual disk, in the node's directory. The image is a regular file on the host.
// The device is the same file, served by a FUSE process that injects faults. A loop device on top
// of the FUSE file holds the file system of the data directory.
const (
	diskImage   = "disk.img"
	diskDevice  = "disk"
	diskMode    = "disk.json" // the current diskFault; absent if the disk is healthy
	diskLog     = "disk.log"
	diskPID     = "disk.pid"
	diskFill    = ".lab-fill" // ballast file that fills the disk
	minDiskSize = 64 << 20
	slowFlush   = 150 * time.Millisecond // makes a sync of the Raft log take about 500 ms
)

func (l *Lab) diskFile(n *node, name string) string { return filepath.Join(l.nodeDir(n), name) }

// attach mounts n's virtual disk, if the lab uses disks and this disk is not mounted yet.
func (l *Lab) attach(ctx context.Context, n *node) error {
	if l.Disk == 0 || isMount(l.dataDir(n)) {
		return nil
	}
	if err := os.MkdirAll(l.dataDir(n), 0o700); err != nil {
		return fmt.Errorf("create directories of node %s: %w", n.Name, err)
	}
	image, device := l.diskFile(n, diskImage), l.diskFile(n, diskDevice)
	if !isMount(device) {
		if err := l.stopDisks(ctx, n.Name); err != nil {
			return err
		}
	}
	format, err := l.prepareImage(image)
	if err != nil {
		return err
	}
	if err := l.serveDisk(ctx, n, image, device); err != nil {
		return err
	}
	loop, err := attachLoop(device)
	if err != nil {
		return fmt.Errorf("attach disk to node %s: %w", n.Name, err)
	}
	defer loop.Close() // the device detaches itself when it is unmounted
	if err := unix.Mount(loop.Name(), l.dataDir(n), format.name, unix.MS_NOATIME, format.mountOptions); err != nil {
		return fmt.Errorf("mount disk of node %s: %w", n.Name, err)
	}
	// A disk is unmounted only when its node loses power, and a power loss destroys all runtime
	// state. The kernel has not really rebooted, so the agent would conclude from leftover state
	// that its containers had crashed.
	if err := os.RemoveAll(filepath.Join(l.dataDir(n), "run")); err != nil {
		return fmt.Errorf("clear runtime state of node %s: %w", n.Name, err)
	}
	return nil
}

func isMount(path string) bool {
	all, err := mounts()
	return err == nil && slices.ContainsFunc(all, func(m mount) bool { return m.point == path })
}

// serveDisk starts the FUSE server of a node's disk. The server exits when the disk is unmounted.
func (l *Lab) serveDisk(ctx context.Context, n *node, image, device string) error {
	if err := os.Remove(l.diskFile(n, diskMode)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if isMount(device) {
		return nil
	}
	if err := os.WriteFile(device, nil, 0o600); err != nil {
		return fmt.Errorf("create disk: %w", err)
	}
	log, err := os.OpenFile(l.diskFile(n, diskLog), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open disk log: %w", err)
	}
	defer func() { _ = log.Close() }()
	cmd := exec.Command(l.exe, "lab", "serve-disk", image, device, l.diskFile(n, diskMode))
	cmd.Dir = "/"
	cmd.Env = childEnv()
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start disk server: %w", err)
	}
	exited := make(chan struct{})
	go func() { // exits with the child or with this process
		_ = cmd.Wait() // the child logs why it exited
		close(exited)
	}()
	w := &launch{done: exited}
	if !poll(ctx, startTimeout, func() bool { return w.exited() || isMount(device) }) || w.exited() {
		return hintError("see "+log.Name(), "the disk of node %s did not start: %s", n.Name, lastLine(log.Name()))
	}
	return nil
}

// stopDisks waits for the FUSE servers of unmounted disks to exit. nodes is a glob pattern for node
// names. A server stays alive if another program has a copy of the mount in a separate mount
// namespace. stopDisks kills such a server, and the other program then gets I/O errors.
func (l *Lab) stopDisks(ctx context.Context, nodes string) error {
	remaining := func() (out []process, _ error) {
		paths, err := filepath.Glob(filepath.Join(l.dir, nodes, diskPID))
		for _, path := range paths {
			if p, ok := readPID(path, ""); ok {
				out = append(out, p)
			}
		}
		return out, err
	}
	gone := func() bool { all, err := remaining(); return err == nil && len(all) == 0 }
	if poll(ctx, killTimeout, gone) {
		return nil
	}
	return killAll(ctx, remaining)
}

// ServeDisk runs the FUSE server of a node's disk until the disk is unmounted.
func ServeDisk(image, device, mode string) error {
	self := filepath.Join(filepath.Dir(image), diskPID)
	if err := atomicfile.WriteUnsynced(self, []byte(strconv.Itoa(os.Getpid())+"\n")); err != nil {
		return err
	}
	defer func() { _ = os.Remove(self) }() // may already be deleted with the lab
	file, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("open disk: %w", err)
	}
	defer file.Close()
	b, err := mountBlockFile(file, device, func() diskFault { return readFault(mode) })
	if err != nil {
		return err
	}
	return b.serve()
}

func readFault(mode string) diskFault {
	var f diskFault
	text, err := os.ReadFile(mode)
	if err != nil || json.Unmarshal(text, &f) != nil {
		return diskFault{}
	}
	return f
}

// diskHangs reports whether n's disk hangs. If it does, the node's data directory must not be
// accessed. Even a path lookup may wait for a write, and a timeout does not help: a process cannot
// exit while one of its threads is blocked on disk I/O.
func (l *Lab) diskHangs(n *node) bool { return readFault(l.diskFile(n, diskMode)).Hang }

// attachLoop attaches a loop device to the file at path.
func attachLoop(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return loopdev.Attach(file, 0)
}

// DiskState is a state that SetDisk can put a node's disk in.
type DiskState string

// Disk states. DiskReadOnly simulates a failed disk: its file system rejects writes until the node
// reboots.
const (
	DiskFull     DiskState = "full"
	DiskSlow     DiskState = "slow"
	DiskHangs    DiskState = "hang"
	DiskReadOnly DiskState = "ro"
	DiskHealthy  DiskState = "heal"
)

// SetDisk injects or clears a fault on a node's disk. delay is the duration of a flush on a slow
// disk; a file system needs two to four flushes to sync a file.
func (l *Lab) SetDisk(ctx context.Context, name string, state DiskState, delay time.Duration) error {
	n, err := l.runningNode(name)
	if err != nil {
		return err
	}
	if l.Disk == 0 || !isMount(l.dataDir(n)) {
		return hintError(`start another lab with "skeind lab up --disk 2G --name …"`, "the nodes of lab %q have no virtual disks", l.Name)
	}
	switch state {
	case DiskFull:
		return l.fill(n)
	case DiskSlow:
		return l.setFault(n, diskFault{Delay: delay})
	case DiskHangs:
		return l.setFault(n, diskFault{Hang: true})
	case DiskReadOnly:
		if err := l.setFault(n, diskFault{Fail: true}); err != nil {
			return err
		}
		return l.awaitReadOnly(n)
	case DiskHealthy:
		return l.healDisk(ctx, n)
	}
	return usageError("", "disk state must be %s, %s, %s, %s or %s", DiskFull, DiskSlow, DiskHangs, DiskReadOnly, DiskHealthy)
}

// healDisk clears a disk's fault, and reboots the node if its file system has become read-only.
func (l *Lab) healDisk(ctx context.Context, n *node) error {
	l.unblockDisks(n) // otherwise readOnly would block on a hanging disk
	if !l.readOnly(n) {
		return l.clearFault(n)
	}
	if err := l.powerOff(ctx, n); err != nil {
		return err
	}
	return l.powerOn(ctx, n)
}

func (l *Lab) setFault(n *node, f diskFault) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return atomicfile.WriteUnsynced(l.diskFile(n, diskMode), text)
}

// clearFault clears the fault of a disk whose file system is still writable.
func (l *Lab) clearFault(n *node) error {
	if err := os.Remove(l.diskFile(n, diskMode)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Remove(filepath.Join(l.dataDir(n), diskFill)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// powerOff kills a node whose file system has become read-only. Only a reboot makes it writable
// again.
func (l *Lab) powerOff(ctx context.Context, n *node) error {
	l.printf("rebooting %s: its file system is read-only", n.Name)
	l.unblockDisks(n)
	return l.Kill(ctx, n.Name)
}

// healDisks clears all disk faults. It powers off nodes whose file system is read-only; the caller
// must power them on again.
func (l *Lab) healDisks(ctx context.Context) error {
	for _, n := range l.Nodes {
		if l.Disk == 0 || n.Killed || !isMount(l.dataDir(n)) {
			continue
		}
		l.unblockDisks(n)
		if l.readOnly(n) {
			if err := l.powerOff(ctx, n); err != nil {
				return err
			}
			continue
		}
		if err := l.clearFault(n); err != nil {
			return err
		}
	}
	return nil
}

// fill allocates all free space on n's disk.
func (l *Lab) fill(n *node) error {
	file, err := os.OpenFile(filepath.Join(l.dataDir(n), diskFill), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("fill disk of node %s: %w", n.Name, err)
	}
	defer file.Close()
	offset := int64(0)
	if info, err := file.Stat(); err == nil {
		offset = info.Size()
	}
	for chunk := int64(8 << 20); chunk >= 4096; {
		switch err := unix.Fallocate(int(file.Fd()), 0, offset, chunk); {
		case err == nil:
			offset += chunk
		case errors.Is(err, unix.ENOSPC):
			chunk /= 2
		case !errors.Is(err, unix.EINTR):
			return fmt.Errorf("fill disk of node %s: %w", n.Name, err)
		}
	}
	return nil
}

// awaitReadOnly writes to n's disk until an I/O error makes the file system read-only.
func (l *Lab) awaitReadOnly(n *node) error {
	for deadline := time.Now().Add(killTimeout); time.Now().Before(deadline); {
		if l.readOnly(n) {
			return nil
		}
		file, err := os.OpenFile(filepath.Join(l.dataDir(n), diskFill), os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o600)
		if err == nil {
			_, _ = file.Write(make([]byte, 4096)) // expected to fail
			_ = file.Close()
		}
	}
	return hintError("", "the file system of node %s did not become read-only", n.Name)
}

// readOnly reports whether n's file system is read-only. It opens a file for writing, because the
// mount options may not reflect an aborted file system.
func (l *Lab) readOnly(n *node) bool {
	file, err := os.OpenFile(filepath.Join(l.dataDir(n), diskFill), os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_ = file.Close() // nothing was written
	}
	return errors.Is(err, unix.EROFS)
}

// cutDisk simulates a power loss on n's disk: unsynced writes are lost, although they are still in
// the host's page cache. It also clears a hang, because processes that are blocked on the disk
// cannot be killed.
func (l *Lab) cutDisk(n *node) error {
	if l.Disk == 0 {
		return nil
	}
	return l.setFault(n, diskFault{Fail: true})
}

// unblockDisks clears the injected faults of nodes' disks, since processes blocked on a hanging
// disk cannot be killed.
func (l *Lab) unblockDisks(nodes ...*node) {
	for _, n := range nodes {
		if l.Disk > 0 {
			_ = os.Remove(l.diskFile(n, diskMode)) // absent if there is no fault
		}
	}
}
