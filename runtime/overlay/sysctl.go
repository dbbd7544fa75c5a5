package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/vishvananda/netns"
)

// sysctl is a kernel parameter, identified by its path under /proc/sys/net.
type sysctl struct{ path, value string }

// link returns the link that the parameter belongs to, or "".
func (s sysctl) link() string {
	parts := strings.Split(s.path, "/")
	if len(parts) != 4 {
		return ""
	}
	return parts[2]
}

func (s sysctl) file() string { return filepath.Join("/proc/sys/net", s.path) }

// inNamespace runs do on a thread in the network namespace ns. The thread exits afterwards, so no
// other code can run in ns by accident.
func inNamespace(ns netns.NsHandle, do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with this goroutine
		if err := netns.Set(ns); err != nil {
			done <- fmt.Errorf("enter network namespace: %w", err)
			return
		}
		done <- do()
	}()
	return <-done
}

// readSysctls returns the current values. It omits parameters that do not exist, such as those of
// IPv6 on a kernel without it or of links that have not been created yet.
func (f *Fabric) readSysctls(want []sysctl) (map[string]string, error) {
	values := make(map[string]string, len(want))
	err := inNamespace(f.ns, func() error {
		for _, s := range want {
			b, err := os.ReadFile(s.file())
			switch {
			case errors.Is(err, fs.ErrNotExist):
			case err != nil:
				return fmt.Errorf("read sysctl: %w", err)
			default:
				values[s.path] = strings.TrimSpace(string(b))
			}
		}
		return nil
	})
	return values, err
}

func (f *Fabric) writeSysctl(s sysctl) error {
	return inNamespace(f.ns, func() error {
		err := os.WriteFile(s.file(), []byte(s.value), 0)
		if errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(s.path, "ipv6/") {
			return nil // missing on a kernel without IPv6
		}
		return err
	})
}
