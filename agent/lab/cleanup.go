package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/floating"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/logfiles"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
	routerprocess "github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/runc"
)

// Installation identifies the resources of one agent on this host.
type Installation struct {
	DataDir  string
	Cgroup   string // relative to each controller's mount point
	Socket   string
	KeepData bool // keep the data directory, so that an agent can start from it again
}

// Clean removes everything that skein created on this host. It deletes the data last, so that an
// interrupted run can be repeated. It finds containers by their cgroup, the shim and the agent by
// their pid files, and the router and mounts by the data directory.
func Clean(ctx context.Context, inst Installation, out io.Writer) error {
	printf := func(format string, args ...any) { fmt.Fprintf(out, format+"\n", args...) }
	configured, err := filepath.Abs(inst.DataDir)
	if err != nil {
		return err
	}
	data := configured
	if target, err := filepath.EvalSymlinks(configured); err == nil {
		data = target
	}
	if data == "/" {
		return errors.New("the data directory must not be the root directory")
	}
	if err := stopAgent(ctx, filepath.Join(data, "keeper"), printf); err != nil {
		return fmt.Errorf("stop agent: %w", err)
	}
	printf("agent stopped")
	if err := routerprocess.Kill(ctx, routerprocess.Dir(data)); err != nil {
		return fmt.Errorf("stop router: %w", err)
	}
	var l Lab
	if err := l.clearCgroup(ctx, inst.Cgroup); err != nil {
		return fmt.Errorf("stop containers: %w", err)
	}
	printf("containers stopped")
	if err := errors.Join(clearUsers(configured), unmountInside(data)); err != nil {
		return err
	}
	if err := errors.Join(removeNetwork(), firewall.Remove(ctx)); err != nil {
		return fmt.Errorf("remove cluster network: %w", err)
	}
	printf("network removed")
	if err := os.Remove(inst.Socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	_ = os.Remove(filepath.Dir(inst.Socket)) // fails if the directory contains labs
	if err := logfiles.Remove(data); err != nil {
		return fmt.Errorf("remove log files exported to log collectors: %w", err)
	}
	if inst.KeepData {
		return nil
	}
	return removeData(configured, data, printf)
}

// removeData deletes the data directory. A directory that is a mount point or is reached through a
// symlink was set up by the user, so only its contents are deleted.
func removeData(configured, data string, printf func(string, ...any)) error {
	all, err := mounts()
	if err != nil {
		return err
	}
	link, err := os.Lstat(configured)
	kept := err == nil && link.Mode()&os.ModeSymlink != 0 ||
		slices.ContainsFunc(all, func(m mount) bool { return m.point == data })
	if !kept {
		if err := os.RemoveAll(data); err != nil {
			return err
		}
		printf("%s removed", data)
		return nil
	}
	entries, err := os.ReadDir(data)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() == "lost+found" {
			continue // belongs to the file system
		}
		if err := os.RemoveAll(filepath.Join(data, e.Name())); err != nil {
			return err
		}
	}
	printf("%s emptied but not removed: it is a mount point or a symlink target", data)
	return nil
}

// removeNetwork removes what an agent created in this network namespace: the Service rules, the
// overlay to other nodes, floating addresses and Pod interfaces.
func removeNetwork() error {
	table, err := loadbalancer.Open()
	if err != nil {
		return err
	}
	tunnels, err := overlay.Open(slog.New(slog.DiscardHandler))
	if err != nil {
		return errors.Join(err, table.Close())
	}
	floatingIPs, err := floating.Open(netip.Addr{})
	if err != nil {
		return errors.Join(err, table.Close(), tunnels.Close())
	}
	return errors.Join(table.Remove(), table.Close(), tunnels.Remove(), tunnels.Close(), floatingIPs.Remove(), floatingIPs.Close(), network.RemoveLinks())
}

// clearUsers removes the root file system mounts of Pods with user namespaces, for the agent with
// the given data directory.
func clearUsers(data string) error {
	dir := runc.UsersDir(data)
	if err := unmountBelow(dir); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(dir)) // fails if other agents use the directory
	return nil
}

// stopAgent kills the shim and the agent that use the shim directory dir. It waits until the
// directory's lock is free, because a surviving shim would start a new agent with empty state.
func stopAgent(ctx context.Context, dir string, printf func(string, ...any)) error {
	if p, ok := readPID(filepath.Join(dir, "keeper.pid"), ""); ok && isShim(p.PID, dir) {
		if unit := systemdUnit(ctx, p.PID); unit != "" { // systemd would restart the shim
			if out, err := exec.CommandContext(ctx, "systemctl", "stop", unit).CombinedOutput(); err != nil {
				return fmt.Errorf("stop %s: %w: %s", unit, err, bytes.TrimSpace(out))
			}
			printf(`%s stopped; run "systemctl disable %s" to keep it from starting at boot`, unit, unit)
		}
	}
	find := func() ([]process, error) {
		var found []process
		if p, ok := readPID(filepath.Join(dir, "keeper.pid"), ""); ok && isShim(p.PID, dir) {
			found = append(found, p) // kill the shim first, or it restarts the agent
		}
		if p, ok := readPID(filepath.Join(dir, "agent.pid"), ""); ok && isAgent(p.PID) {
			found = append(found, p)
		}
		return found, nil
	}
	if err := killAll(ctx, find); err != nil {
		return err
	}
	lock, err := os.Open(filepath.Join(dir, "lock"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	free := poll(ctx, killTimeout, func() bool { return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil })
	if !free {
		return hintError(`run "fuser -v `+lock.Name()+`" to find the process, and stop it manually`, "another shim is using %s, and the pid file does not identify it", dir)
	}
	return nil
}

// isShim reports whether pid is the shim for dir. It checks the command line, because the shim is
// executed from memory and its process name is therefore just a number.
func isShim(pid int, dir string) bool {
	args := commandLine(pid)
	if len(args) < 2 || args[0] != "skeeper" {
		return false
	}
	a, aerr := os.Stat(args[1])
	b, berr := os.Stat(dir)
	return aerr == nil && berr == nil && os.SameFile(a, b)
}

func isAgent(pid int) bool {
	args := commandLine(pid)
	return len(args) > 1 && args[1] == "agent"
}

func commandLine(pid int) []string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return nil
	}
	return strings.Split(strings.TrimRight(string(text), "\x00"), "\x00")
}

// systemdUnit returns the systemd service whose main process is pid, or "" if there is none.
func systemdUnit(ctx context.Context, pid int) string {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return ""
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		unit := filepath.Base(strings.TrimSpace(line))
		if !strings.HasSuffix(unit, ".service") {
			continue
		}
		main, err := exec.CommandContext(ctx, "systemctl", "show", "--property=MainPID", "--value", unit).Output()
		if err == nil && strings.TrimSpace(string(main)) == strconv.Itoa(pid) {
			return unit
		}
	}
	return ""
}
