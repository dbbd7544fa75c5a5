package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"

	"golang.org/x/sys/unix"
)

func netnsPath(name string) string { return filepath.Join(netnsDir, name) }

// inNamespace calls do on a thread in the named network namespace. Any processes and sockets
// created by do stay in that namespace. do must not pass work to other goroutines.
func inNamespace(name string, do func() error) error {
	ns, err := unix.Open(netnsPath(name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", name, err)
	}
	defer func() { _ = unix.Close(ns) }()
	return onLockedThread(func() error {
		if err := unix.Setns(ns, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", name, err)
		}
		return do()
	})
}

// onLockedThread calls do on a dedicated thread, so that do may change the thread's network
// namespace. Afterward, the thread returns to the host's namespace. If that fails, the thread exits
// with its goroutine.
func onLockedThread(do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		hostNS, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			done <- fmt.Errorf("open host network namespace: %w", err)
			return
		}
		defer func() { _ = unix.Close(hostNS) }()
		err = do()
		if unix.Setns(hostNS, unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}

// pinNamespace creates a persistent network namespace that "ip netns" can find. It does nothing if
// the namespace exists.
func pinNamespace(name string) error {
	path := netnsPath(name)
	if isNamespace(path) {
		return nil
	}
	if err := os.MkdirAll(netnsDir, 0o755); err != nil {
		return fmt.Errorf("create network namespace %s: %w", name, err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o444)
	if err != nil {
		return fmt.Errorf("create network namespace %s: %w", name, err)
	}
	_ = f.Close() // nothing was written
	return onLockedThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace %s: %w", name, err)
		}
		if err := unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("pin network namespace %s: %w", name, err)
		}
		return nil
	})
}

func isNamespace(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && int64(fs.Type) == unix.NSFS_MAGIC //nolint:unconvert // 32 bits wide on some systems
}

// unpinNamespace releases a namespace. The kernel deletes the namespace and its links once no
// process or socket uses it.
func unpinNamespace(name string) error {
	path := netnsPath(name)
	for range 8 { // the directory may have been mounted over several times
		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("unpin network namespace %s: %w", name, err)
		}
		err := os.Remove(path)
		if err == nil || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if errors.Is(err, unix.EBUSY) {
			err = uncoverNetnsDir()
		}
		if err != nil {
			return fmt.Errorf("unpin network namespace %s: %w", name, err)
		}
	}
	return fmt.Errorf("unpin network namespace %s: mount keeps reappearing", name)
}

// uncoverNetnsDir undoes the effect of the first "ip netns add" on a host. That command recursively
// bind-mounts netnsDir onto itself. The bind mount duplicates the pinned namespaces and hides the
// original mounts. Namespaces that were pinned after the bind mount are pinned again.
func uncoverNetnsDir() error {
	dir, err := os.Open(netnsDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", netnsDir, err) // ip takes the same lock
	}
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}
	pinned := map[string]*os.File{}
	for _, name := range names {
		if !isNamespace(netnsPath(name)) {
			continue
		}
		f, err := os.Open(netnsPath(name))
		if err != nil {
			return err
		}
		defer f.Close() // keeps the namespace alive until it is pinned again
		pinned[name] = f
	}
	if err := unix.Unmount(netnsDir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
		return fmt.Errorf("uncover %s: %w", netnsDir, err)
	}
	var errs []error
	for name, f := range pinned {
		if !isNamespace(netnsPath(name)) {
			errs = append(errs, unix.Mount(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), netnsPath(name), "", unix.MS_BIND, ""))
		}
	}
	return errors.Join(errs...)
}

var namespaceSuffix = regexp.MustCompile(`^(switch|workstation|neighbor|router|visitor|[a-z]{1,4}[0-9]+)$`)

// namespaces returns the lab's existing network namespaces, regardless of its state file.
func (l *Lab) namespaces() ([]string, error) {
	prefix := "skein-" + l.Name + "-"
	paths, err := filepath.Glob(netnsPath(prefix + "*"))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, path := range paths {
		name := filepath.Base(path)
		if namespaceSuffix.MatchString(name[len(prefix):]) { // skip labs whose name starts with this lab's name
			out = append(out, name)
		}
	}
	return out, nil
}
