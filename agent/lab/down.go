package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/runtime/logfiles"
)

// Down deletes a lab completely, whatever state it is in. It finds the lab's resources in the
// kernel and does not rely on the state file. It succeeds if the lab does not exist.
func Down(ctx context.Context, name string, out io.Writer) error {
	l, err := newLab(name, out)
	if err != nil {
		return err
	}
	if err := l.acquire(ctx); err != nil {
		if l.lock == nil && !isNotFound(err) {
			return err
		}
		l.state = state{Name: name} // the state is unreadable; find resources by name
	}
	if l.lock == nil && !l.hasResources() && !l.hasStorage() {
		l.printf("lab %q not found", name)
		return nil
	}
	defer func() { _ = l.Close() }()
	steps := []func(context.Context) error{l.stopForward, l.destroyNodes, l.removeContext, l.removeFiles}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return fmt.Errorf("take down lab %s: %w", name, err)
		}
	}
	l.printf("lab %q deleted", name)
	return nil
}

// hasResources reports whether any network namespace or cgroup of the lab may exist.
func (l *Lab) hasResources() bool {
	namespaces, err := l.namespaces()
	dirs, cerr := cgroupDirs(filepath.Join(cgroups, l.Name))
	return err != nil || cerr != nil || len(namespaces)+len(dirs) > 0
}

// destroyNodes kills the nodes' processes and then removes their kernel resources.
func (l *Lab) destroyNodes(ctx context.Context) error {
	l.unblockDisks(l.Nodes...)
	// The supervisors of hosts go first, because they create a namespace at every boot.
	if err := killAll(ctx, func() ([]process, error) { return netnsProcesses(l.switchName()) }); err != nil {
		return err
	}
	namespaces, err := l.namespaces()
	if err != nil {
		return err
	}
	if err := l.clearCgroup(ctx, filepath.Join(cgroups, l.Name), namespaces...); err != nil {
		return err
	}
	if dirs, err := cgroupDirs(cgroups); err == nil {
		for _, dir := range dirs {
			_ = os.Remove(dir) // fails if other labs use the cgroup
		}
	}
	dataDirs, err := filepath.Glob(l.dataDir(&node{Name: "*"}))
	if err != nil {
		return err
	}
	for _, data := range dataDirs {
		if err := errors.Join(clearUsers(data), logfiles.Remove(data)); err != nil {
			return err
		}
	}
	if err := unmountInside(l.dir); err != nil {
		return err
	}
	if err := l.stopDisks(ctx, "*"); err != nil {
		return err
	}
	for _, name := range namespaces {
		if err := unpinNamespace(name); err != nil {
			return err
		}
	}
	_ = os.Remove(netnsDir) // fails if the directory contains other namespaces
	return nil
}

// removeFiles deletes the lab's files. It runs last, so that an interrupted Down can be repeated.
func (l *Lab) removeFiles(context.Context) error {
	if err := l.removeStorage(); err != nil {
		return err
	}
	if err := os.RemoveAll(l.dir); err != nil {
		return err
	}
	for dir := rootDir; dir != "/run"; dir = filepath.Dir(dir) {
		if err := os.Remove(dir); err != nil && !errors.Is(err, os.ErrNotExist) {
			break // in use by other labs or the host's agent
		}
	}
	return nil
}
