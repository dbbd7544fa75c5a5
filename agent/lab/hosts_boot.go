package lab

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file is the container runtime of lab hosts. systemd-nspawn does not fit: it mounts cgroup v1
// controllers read-only, and the agent needs them.
//
// The isolation prevents accidents. It does not confine a hostile root user, because a host keeps
// CAP_SYS_ADMIN to run containers.

// Paths inside a host.
const (
	hostInit     = "/usr/lib/systemd/systemd"
	cgroupMount  = "/sys/fs/cgroup"
	shutdownHook = "/usr/lib/systemd/system-shutdown/lab"
	// shutdownFile holds "reboot", "poweroff" or "halt" after a shutdown. A host may not call
	// reboot(2), so systemd exits instead, and its exit code does not give the reason.
	shutdownFile = "/.shutdown"
)

// superviseHost boots a host, and boots it again each time that it reboots.
func (l *Lab) superviseHost(ctx context.Context, name string) error {
	h, err := l.host(name)
	if err != nil {
		return err
	}
	reason := filepath.Join(l.hostFiles(h), shutdownFile)
	for {
		if err := errors.Join(l.clearHost(ctx, h), os.RemoveAll(reason)); err != nil {
			return err
		}
		if err := l.connectHost(h); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "/proc/self/exe", "lab", "hosts", "boot", "--name", l.Name, h.Name)
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID}
		if err = inNamespace(l.namespace(h), cmd.Start); err == nil {
			err = cmd.Wait()
		}
		if text, _ := os.ReadFile(reason); string(text) != "reboot\n" {
			if errors.As(err, new(*exec.ExitError)) {
				err = nil // the child has logged its error
			}
			return errors.Join(err, l.clearHost(context.WithoutCancel(ctx), h))
		}
	}
}

// bootHost turns this process into a host's systemd. The supervisor has started it in the host's
// network namespace and in a new PID namespace.
func (l *Lab) bootHost(name string) error {
	h, err := l.host(name)
	if err != nil {
		return err
	}
	if os.Getpid() != 1 {
		return errors.New("a host must boot in a new PID namespace")
	}
	runtime.LockOSThread() // namespaces and capabilities belong to the thread that calls exec
	unix.Umask(0o022)
	hierarchies, err := joinCgroup(l.cgroup(h))
	if err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC | unix.CLONE_NEWCGROUP); err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	r := &hostRoot{dir: filepath.Join(l.nodeDir(h), "root")}
	work := filepath.Join(l.hostStorage(h), "work")
	r.err = os.MkdirAll(work, 0o700)
	r.mount("overlay", "/", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,index=off", l.Hosts.Image, l.hostFiles(h), work))
	r.bind(l.hostVarLib(h), "/var/lib")
	r.mount("tmpfs", "/run", unix.MS_NOSUID|unix.MS_NODEV, "mode=755")
	r.mountDev()
	r.mountProc()
	r.mountSys(hierarchies, l.cgroup(h))
	if err := r.enter(); err != nil {
		return err
	}
	if err := dropCapabilities(); err != nil {
		return err
	}
	return fmt.Errorf("start systemd: %w", unix.Exec(hostInit, []string{hostInit}, []string{"container=skein-lab"}))
}

// joinCgroup moves this process to a cgroup in every hierarchy, and returns their mount points.
func joinCgroup(path string) ([]string, error) {
	all, err := mounts()
	if err != nil {
		return nil, err
	}
	var points []string
	for _, m := range all {
		if m.kind != "cgroup" && m.kind != "cgroup2" || m.point != cgroupMount && filepath.Dir(m.point) != cgroupMount {
			continue
		}
		dir := m.point
		for name := range strings.SplitSeq(strings.Trim(path, "/"), "/") {
			if err := createCgroup(dir, name, m.point == cgroupMount); err != nil {
				return nil, fmt.Errorf("create cgroup %s in %s: %w", name, dir, err)
			}
			dir = filepath.Join(dir, name)
		}
		if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0); err != nil {
			return nil, fmt.Errorf("join cgroup: %w", err)
		}
		points = append(points, m.point)
	}
	return points, nil
}

// createCgroup creates a cgroup that has the controllers and the processors of its parent.
func createCgroup(parent, name string, unified bool) error {
	if err := os.MkdirAll(filepath.Join(parent, name), 0o755); err != nil {
		return err
	}
	if unified {
		controllers, err := os.ReadFile(filepath.Join(parent, "cgroup.controllers"))
		for c := range strings.FieldsSeq(string(controllers)) {
			err = errors.Join(err, os.WriteFile(filepath.Join(parent, "cgroup.subtree_control"), []byte("+"+c), 0))
		}
		return err
	}
	for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
		if value, err := os.ReadFile(filepath.Join(parent, file)); err == nil {
			if err := os.WriteFile(filepath.Join(parent, name, file), value, 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// hostRoot assembles a host's root directory. After an error, its methods do nothing, and enter
// returns the error.
type hostRoot struct {
	dir string
	err error
}

// do calls f with the location of a path of the host.
func (r *hostRoot) do(path string, f func(target string) error) {
	if r.err != nil {
		return
	}
	if err := f(filepath.Join(r.dir, path)); err != nil {
		r.err = fmt.Errorf("set up %s: %w", path, err)
	}
}

func (r *hostRoot) mount(kind, path string, flags uintptr, options string) {
	r.do(path, func(target string) error { return os.MkdirAll(target, 0o755) })
	r.do(path, func(target string) error { return unix.Mount(kind, target, kind, flags, options) })
}

func (r *hostRoot) bind(source, path string) {
	r.do(path, func(target string) error { return unix.Mount(source, target, "", unix.MS_BIND, "") })
}

func (r *hostRoot) setReadOnly(path string) {
	r.do(path, func(target string) error {
		return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	})
}

// mountDev creates only the devices that systemd and the agent need. This machine's disks, console,
// clock and watchdog are not among them.
func (r *hostRoot) mountDev() {
	r.mount("tmpfs", "/dev", unix.MS_NOSUID, "mode=755")
	r.mount("tmpfs", "/dev/shm", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777")
	r.mount("devpts", "/dev/pts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=666,mode=620,gid=5")
	r.do("/dev/ptmx", func(target string) error { return os.Symlink("pts/ptmx", target) })
	r.do("/dev/net", mkdirs)
	device := func(name string, mode, major, minor uint32) {
		r.do("/dev/"+name, func(target string) error {
			return errors.Join(unix.Mknod(target, mode, int(unix.Mkdev(major, minor))), unix.Chmod(target, mode&0o777))
		})
	}
	for name, number := range map[string][2]uint32{
		"null": {1, 3}, "zero": {1, 5}, "full": {1, 7}, "random": {1, 8}, "urandom": {1, 9}, "tty": {5, 0}, "net/tun": {10, 200}, "fuse": {10, 229},
	} {
		device(name, unix.S_IFCHR|0o666, number[0], number[1])
	}
	// Mirrored volumes ask for a free loop device, which may have any number.
	device("loop-control", unix.S_IFCHR|0o600, 10, 237)
	for i := range 256 {
		device("loop"+strconv.Itoa(i), unix.S_IFBLK|0o600, 7, uint32(i))
	}
}

// mountProc mounts /proc with a new boot ID. Of the kernel's settings, only those of the host's
// network namespace are writable.
func (r *hostRoot) mountProc() {
	r.mount("proc", "/proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	for _, path := range []string{"/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs", "/proc/acpi", "/proc/scsi"} {
		if _, err := os.Stat(filepath.Join(r.dir, path)); errors.Is(err, os.ErrNotExist) {
			continue
		}
		r.bind(filepath.Join(r.dir, path), path)
		if path == "/proc/sys" {
			r.bind(filepath.Join(r.dir, "/proc/sys/net"), "/proc/sys/net")
		}
		r.setReadOnly(path)
	}
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	r.do("/run/.boot-id", func(target string) error {
		return os.WriteFile(target, fmt.Appendf(nil, "%x-%x-%x-%x-%x\n", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), 0o444)
	})
	r.bind(filepath.Join(r.dir, "/run/.boot-id"), "/proc/sys/kernel/random/boot_id")
}

// mountSys mounts /sys read-only, and the host's own cgroup as the root of each hierarchy.
func (r *hostRoot) mountSys(hierarchies []string, cgroup string) {
	r.mount("sysfs", "/sys", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	r.setReadOnly("/sys")
	if len(hierarchies) == 1 && hierarchies[0] == cgroupMount {
		r.bind(filepath.Join(cgroupMount, cgroup), cgroupMount)
		return
	}
	r.mount("tmpfs", cgroupMount, 0, "mode=755")
	for _, point := range hierarchies {
		r.do(point, mkdirs)
		r.bind(filepath.Join(point, cgroup), point)
	}
	r.setReadOnly(cgroupMount)
}

// enter switches to the root directory and unmounts all of this machine's file systems.
func (r *hostRoot) enter() error {
	r.do("/", os.Chdir)
	r.do("/", func(string) error { return unix.PivotRoot(".", ".") })
	r.do("/", func(string) error { return unix.Unmount(".", unix.MNT_DETACH) })
	r.do("/", func(string) error { return os.Chdir("/") })
	r.do("/", func(string) error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, "") })
	return r.err
}

// dropCapabilities keeps this thread's future programs from gaining the capabilities that act on
// the whole machine.
func dropCapabilities() error {
	for _, c := range []uintptr{
		unix.CAP_SYS_MODULE, unix.CAP_SYS_BOOT, unix.CAP_SYS_TIME, unix.CAP_SYS_RAWIO, unix.CAP_SYS_PACCT, unix.CAP_SYS_TTY_CONFIG, unix.CAP_SYSLOG,
		unix.CAP_WAKE_ALARM, unix.CAP_BLOCK_SUSPEND, unix.CAP_AUDIT_CONTROL, unix.CAP_AUDIT_READ, unix.CAP_MAC_ADMIN, unix.CAP_MAC_OVERRIDE,
	} {
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0); err != nil {
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
	// Inheritable capabilities would pass the bounding set.
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return fmt.Errorf("read capabilities: %w", err)
	}
	sets[0].Inheritable = 0
	sets[1].Inheritable = 0
	if err := unix.Capset(&header, &sets[0]); err != nil {
		return fmt.Errorf("clear inheritable capabilities: %w", err)
	}
	return nil
}
