package runc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// A sandbox can have a Unix socket on which the agent serves the Pod's containers. A bind mount of a
// socket file refers to one listener for good, so that listener must outlive the agent. A second pause
// process therefore keeps it open as its standard input, and each agent takes a duplicate from there.
// Connections wait in the backlog while no agent runs.

const (
	socketBacklog = 64
	socketFile    = "listener"
)

func socketID(pod string) string { return pod + ".socket" }

func (d *Driver) socketCgroup(pod string) string { return filepath.Join(d.podCgroup(pod), "socket") }

func (d *Driver) socketDir(pod string) string { return filepath.Join(d.sharedDir(pod), "socket") }

// CreateSocket gives a Pod's sandbox its socket, unless it has one. It returns the path that the Pod's
// containers may mount. Every user can connect to it.
func (d *Driver) CreateSocket(ctx context.Context, pod string) (string, error) {
	if err := checkPod(pod); err != nil {
		return "", err
	}
	defer d.pods.lock(pod)()
	if _, err := d.sandbox(pod); err != nil {
		return "", err
	}

	listener, err := d.ListenSocket(pod)
	if errors.Is(err, container.ErrNotFound) {
		if err := d.startSocket(ctx, pod); err != nil {
			return "", errors.Join(fmt.Errorf("create socket: %w", err), d.removeSocket(pod))
		}
		listener, err = d.ListenSocket(pod)
	}
	if err != nil {
		return "", err
	}
	return filepath.Join(d.socketDir(pod), socketFile), listener.Close()
}

func (d *Driver) startSocket(ctx context.Context, pod string) error {
	if err := d.removeSocket(pod); err != nil {
		return err
	}
	if err := d.createPauseRoot(); err != nil {
		return err
	}
	dir := d.socketDir(pod)
	if err := os.Mkdir(dir, 0o711); err != nil {
		return err
	}

	listener, err := listenIn(dir)
	if err != nil {
		return err
	}
	defer listener.Close()

	oci, err := d.pauseSpec(container.Sandbox{Pod: pod, HostNetwork: true}) // it gets an empty network namespace
	if err != nil {
		return err
	}
	oci.Linux.CgroupsPath = d.socketCgroup(pod)
	if err := writeJSON(filepath.Join(dir, "config.json"), oci, atomicfile.WriteUnsynced); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	abort := func() { d.groups.kill(d.socketCgroup(pod)) }
	if err := d.runc(ctx, abort, filepath.Join(dir, "runc.log"), [3]*os.File{listener}, "run", "--detach", "--bundle", dir, socketID(pod)); err != nil {
		return err
	}

	p, err := d.initProcess(socketID(pod))
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, processFile), p, atomicfile.WriteUnsynced)
}

// listenIn creates socketFile in a directory, whose path may be too long for a socket's address.
func listenIn(path string) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	listener := os.NewFile(uintptr(fd), socketFile)

	err = unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), socketFile)})
	if err == nil {
		err = unix.Listen(fd, socketBacklog)
	}
	if err == nil {
		err = os.Chmod(filepath.Join(path, socketFile), 0o666)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen in %s: %w", path, err), listener.Close())
	}
	return listener, nil
}

// ListenSocket returns a listener for the socket of a Pod's sandbox, or container.ErrNotFound. Closing
// it leaves the socket open. It closes itself when the sandbox is released.
func (d *Driver) ListenSocket(pod string) (net.Listener, error) {
	if err := checkPod(pod); err != nil {
		return nil, err
	}

	listener, err := d.takeSocket(pod)
	holderExited := errors.Is(err, shim.ErrNoProcess) || errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EBADF)
	if holderExited || errors.Is(err, fs.ErrNotExist) {
		err = container.ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("open socket of %s: %w", pod, err)
	}
	return listener, nil
}

func (d *Driver) takeSocket(pod string) (net.Listener, error) {
	var p process
	if err := readJSON(filepath.Join(d.socketDir(pod), processFile), &p); err != nil {
		return nil, err
	}
	holder, err := openPidfd(p.key())
	if err != nil {
		return nil, err
	}

	listener, err := listenerOf(holder)
	if err != nil {
		return nil, errors.Join(err, holder.Close())
	}

	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_ = awaitPidfd(ctx, holder) // the listener is closed in any case
		_ = holder.Close()
		_ = listener.Close()
	}()
	return &heldListener{Listener: listener, stop: cancel}, nil
}

// listenerOf duplicates the standard input of the process with the given pidfd.
func listenerOf(pidfd *os.File) (net.Listener, error) {
	raw, err := pidfd.SyscallConn()
	if err != nil {
		return nil, err
	}

	var fd int
	var getErr error
	if err := raw.Control(func(pidfd uintptr) { fd, getErr = unix.PidfdGetfd(int(pidfd), 0, 0) }); err != nil {
		return nil, err
	}
	if getErr != nil {
		return nil, os.NewSyscallError("pidfd_getfd", getErr)
	}

	file := os.NewFile(uintptr(fd), socketFile)
	defer file.Close()
	return net.FileListener(file)
}

// A heldListener is the duplicate of a listener that a pause process holds.
type heldListener struct {
	net.Listener
	stop context.CancelFunc // ends the wait for that process
}

func (l *heldListener) Close() error {
	defer l.stop()
	return l.Listener.Close()
}

// removeSocket closes the socket of a sandbox. It can clean up a start that was interrupted at any point.
func (d *Driver) removeSocket(pod string) error {
	if _, err := os.Lstat(d.socketDir(pod)); err != nil { // it is created first and removed last
		return ignoreMissing(err)
	}

	d.groups.kill(d.socketCgroup(pod))
	if err := errors.Join(d.groups.remove(d.socketCgroup(pod)), os.RemoveAll(filepath.Join(d.runcRoot(), socketID(pod)))); err != nil {
		return err
	}
	return os.RemoveAll(d.socketDir(pod))
}
