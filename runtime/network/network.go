// Package network manages the network, IPC and UTS namespaces that the containers of a Pod share,
// and the link that connects each network namespace to the host. The namespaces are pinned by bind
// mounts under one directory, so no process has to keep them alive. Address assignment and routing
// between nodes are left to other packages.
package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// Kind is a type of namespace.
type Kind string

// The kinds of namespace that a Pod shares.
const (
	Net Kind = "net"
	IPC Kind = "ipc"
	UTS Kind = "uts"
	// User is pinned for a Pod with its own user namespace. That namespace owns the Pod's other
	// namespaces.
	User Kind = "user"
	// PID is pinned with [Namespaces.Pin] for a Pod whose containers share a process namespace.
	PID Kind = "pid"
)

// Namespaces manages the pinned namespaces of Pods, by name, under one directory.
type Namespaces struct{ dir string }

// Open uses dir for pinned namespaces. It makes dir a private mount, because mount namespaces
// created later would otherwise keep the pins alive forever.
func Open(dir string) (*Namespaces, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := MountPrivate(dir); err != nil {
		return nil, err
	}
	return &Namespaces{dir: dir}, nil
}

// MountPrivate mounts a private tmpfs at dir. An existing mount is kept and made private.
//
// A bind mount of a disk would change the order in which a provider's backup freezes the file
// systems; see volume.Store.Unstage.
func MountPrivate(dir string) error {
	mounted, err := isMount(dir)
	if err != nil {
		return err
	}
	if !mounted {
		if err := unix.Mount("skein", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=700"); err != nil {
			return &fs.PathError{Op: "mount", Path: dir, Err: err}
		}
	}
	if err := unix.Mount("", dir, "", unix.MS_PRIVATE, ""); err != nil {
		return &fs.PathError{Op: "make private", Path: dir, Err: err}
	}
	return nil
}

func isMount(dir string) (bool, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, 0, &st); err != nil {
		return false, &fs.PathError{Op: "statx", Path: dir, Err: err}
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
}

// Path returns the path at which a namespace is pinned.
func (p *Namespaces) Path(name string, kind Kind) string {
	return filepath.Join(p.dir, name, string(kind))
}

// Spec describes a set of namespaces to pin.
type Spec struct {
	Name       string
	Hostname   string
	Domainname string
	Host       bool // use the host's network instead of pinning one
	// Users is the host UID and GID that root in the Pod maps to. It is the start of a range of
	// UserCount IDs. If it is 0, there is no user namespace.
	Users uint32
	// Address is the Pod's IPv4 address on the cluster network. If it is zero, the Pod has only a
	// loopback interface. MTU is the MTU of its link in bytes, or 0 for the kernel's default.
	Address netip.Addr
	MTU     int
	// Resolver, if not zero, redirects the DNS queries that are sent to a loopback address.
	Resolver container.Redirect
	// GatewayTo, if valid, receives the connections to Gateway. It requires Resolver.
	GatewayTo netip.Addr
}

func (s Spec) kinds() []Kind {
	kinds := []Kind{IPC, UTS}
	if !s.Host {
		kinds = append(kinds, Net)
	}
	if s.Users > 0 {
		kinds = append(kinds, User)
	}
	return kinds
}

func (s Spec) flags() uintptr {
	if s.Host {
		return unix.CLONE_NEWIPC | unix.CLONE_NEWUTS
	}
	return unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWNET
}

// Set ensures that the namespaces are pinned and, if s has an address, that the network is
// connected. It does not change anything that is already correct. If any of the Pod's namespaces is
// missing, it re-creates all of them.
func (p *Namespaces) Set(s Spec) error {
	if s.Name == "" || s.Name != filepath.Base(s.Name) || strings.HasPrefix(s.Name, ".") {
		return fmt.Errorf("invalid namespace name %q", s.Name)
	}
	complete := true
	for _, kind := range s.kinds() {
		complete = complete && p.pinned(s.Name, kind)
	}
	if !complete {
		if err := p.create(s); err != nil {
			return err
		}
	}
	if s.Host || !s.Address.IsValid() {
		return nil
	}
	if err := p.setupLink(s); err != nil {
		return fmt.Errorf("set up network of %s: %w", s.Name, err)
	}
	if s.Resolver != (container.Redirect{}) {
		return p.redirect(s)
	}
	return nil
}

// create creates and pins a new set of namespaces, replacing any existing one.
func (p *Namespaces) create(s Spec) (err error) {
	if err := p.Remove(s.Name); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(p.dir, s.Name), 0o700); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Remove(s.Name))
		}
	}()
	if s.Users > 0 {
		return p.createWithUserNS(s)
	}
	return onThrowawayThread(func() error {
		if err := unix.Unshare(int(s.flags())); err != nil {
			return fmt.Errorf("unshare: %w", err)
		}
		if err := initNamespaces(s); err != nil {
			return err
		}
		return p.pin(s, "/proc/thread-self/ns")
	})
}

// onThrowawayThread runs f on a thread that exits afterwards, so f may leave the thread in any
// namespace. It never uses the main thread, because the main thread cannot exit and /proc/self
// refers to it.
func onThrowawayThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			done <- onThrowawayThread(f) // this thread is locked, so the call runs on another thread
			runtime.UnlockOSThread()
			return
		}
		done <- f() // never unlocked, so the thread exits
	}()
	return <-done
}

// initNamespaces sets the hostname and brings up the loopback interface in the calling thread's
// namespaces.
func initNamespaces(s Spec) error {
	if s.Hostname != "" {
		if err := unix.Sethostname([]byte(s.Hostname)); err != nil {
			return fmt.Errorf("set hostname %q: %w", s.Hostname, err)
		}
	}
	if s.Domainname != "" {
		if err := unix.Setdomainname([]byte(s.Domainname)); err != nil {
			return fmt.Errorf("set domain name %q: %w", s.Domainname, err)
		}
	}
	if !s.Host {
		if err := loopbackUp(); err != nil {
			return fmt.Errorf("bring up lo: %w", err)
		}
	}
	return nil
}

// pin pins the namespaces of a process or thread, given its ns directory in /proc.
func (p *Namespaces) pin(s Spec, nsDir string) error {
	for _, kind := range s.kinds() {
		if err := p.Pin(s.Name, kind, nsDir+"/"+string(kind)); err != nil {
			return err
		}
	}
	return nil
}

// loopbackUp brings up lo in the calling thread's network namespace.
func loopbackUp() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	req, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	if err := ioctl(fd, unix.SIOCGIFFLAGS, req); err != nil {
		return err
	}
	req.SetUint16(req.Uint16() | unix.IFF_UP)
	return ioctl(fd, unix.SIOCSIFFLAGS, req)
}

func ioctl(fd int, request uintptr, req *unix.Ifreq) error {
	_, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(req)))
	if e != 0 {
		return e
	}
	return nil
}

// Pin adds a namespace to a pinned set, replacing any existing one of the same kind. source is the
// namespace's file in /proc.
func (p *Namespaces) Pin(name string, kind Kind, source string) error {
	path := p.Path(name, kind)
	for p.pinned(name, kind) {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			return &fs.PathError{Op: "unpin", Path: path, Err: err}
		}
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	if err := unix.Mount(source, path, "", unix.MS_BIND, ""); err != nil {
		return &fs.PathError{Op: "pin", Path: path, Err: err}
	}
	return nil
}

// Same reports whether the pinned namespace is the one that source, a file in /proc, refers to.
func (p *Namespaces) Same(name string, kind Kind, source string) bool {
	var a, b unix.Stat_t
	return p.pinned(name, kind) && unix.Stat(p.Path(name, kind), &a) == nil && unix.Stat(source, &b) == nil && a.Dev == b.Dev && a.Ino == b.Ino
}

func (p *Namespaces) pinned(name string, kind Kind) bool {
	var st unix.Statfs_t
	return unix.Statfs(p.Path(name, kind), &st) == nil && st.Type == unix.NSFS_MAGIC
}

// Remove unpins the namespaces. The kernel destroys them once no process uses them.
func (p *Namespaces) Remove(name string) error {
	if p.pinned(name, Net) {
		if err := p.disconnect(name); err != nil {
			return err
		}
	}
	for _, kind := range []Kind{Net, IPC, UTS, PID, User} {
		for p.pinned(name, kind) {
			if err := unix.Unmount(p.Path(name, kind), unix.MNT_DETACH); err != nil {
				return &fs.PathError{Op: "unpin", Path: p.Path(name, kind), Err: err}
			}
		}
	}
	return os.RemoveAll(filepath.Join(p.dir, name))
}

// List returns the names of all pinned sets of namespaces, including incomplete sets.
func (p *Namespaces) List() ([]string, error) {
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, nil
}

// Close unmounts the directory. All namespaces must have been removed.
func (p *Namespaces) Close() error {
	err := unix.Unmount(p.dir, unix.MNT_DETACH) // a child process may have a descriptor until its execve(2)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}
