package overlayfs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A Check describes the storage of a planned rehearsal.
type Check struct {
	HostPaths   []string // that are writable
	Directories []string // of volumes; they need not exist yet
	// Pods lists the cgroups whose locks end before the rehearsal.
	Pods []string
}

// Check returns why the node cannot protect the storage, or nil. It tries that with a layer of its own.
func (s *Store) Check(ctx context.Context, c Check) (err error) {
	table, err := readMounts(s.cfg, c.HostPaths)
	if err != nil {
		return err
	}
	for _, path := range c.HostPaths {
		if err := s.checkHostPath(table, path); err != nil {
			return err
		}
	}

	parts, err := table.protectedParts(slices.Concat(c.HostPaths, c.Directories)...)
	if err != nil || len(parts) == 0 {
		return err
	}
	if err := checkLocks(table, parts, c.Pods); err != nil {
		return err
	}

	probe := newLayer(s.cfg, ".probe-"+rand.Text(), minRoom)
	defer func() { err = errors.Join(err, probe.discard()) }()
	return probe.try(ctx, table, parts)
}

func (s *Store) checkHostPath(table mountTable, path string) error {
	parts, err := table.partsOf(path)
	if err != nil {
		return fmt.Errorf("host path %s: %w", path, err)
	}
	if parts[0].kind == unix.S_IFBLK {
		return fmt.Errorf("writes to the block device %s cannot be undone", path)
	}

	// The agent holds locks there, and a write to the image would copy it into itself.
	data, err := table.partsOf(filepath.Dir(s.cfg.Dir))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(parts, func(p part) bool { return p.location().contains(data[0].location()) }) {
		return fmt.Errorf("the writable host path %s contains skein's data directory", path)
	}
	return checkSockets(parts[0])
}

// try changes each part in the layer, because some file systems fail only then.
func (l *Layer) try(ctx context.Context, table mountTable, parts []part) error {
	l.mounting.Lock()
	defer l.mounting.Unlock()

	if err := l.prepare(ctx); err != nil {
		return err
	}
	for _, p := range parts {
		merged, name, err := l.coverPart(ctx, table, p)
		if err == nil {
			err = touchBeneath(merged, name)
		}
		if err != nil && !isMissing(err) {
			return fmt.Errorf("cannot protect %s on its %s file system: %w", p.path, p.mount.FSType, err)
		}
	}
	return nil
}

func touchBeneath(dir, name string) error {
	file, err := openBeneath(dir, name)
	if err != nil {
		return err
	}
	defer file.Close()

	return errors.Unwrap(os.Chtimes(procPath(file), time.Time{}, time.Now())) // without the descriptor's path
}
