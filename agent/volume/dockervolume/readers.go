package dockervolume

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/disk"
)

// A readerCheck finds the containers that have mounted a view before it got another directory. They keep
// the former one until they restart.
type readerCheck struct {
	list func(ctx context.Context, engineRoot string) []dockerproject.Reader
	// settled has, by the path of a view, the directory that all its readers had at the last check.
	settled map[string]os.FileInfo
}

// outdated returns a Place for each container that does not see the present contents of a project's views.
func (c *readerCheck) outdated(ctx context.Context, p *dockerproject.Project) (places []dockerproject.Place) {
	if p.Phase != dockerproject.Moved {
		return nil
	}

	for _, v := range p.Volumes {
		shown, err := os.Stat(v.Path)
		if !v.View || err != nil || os.SameFile(shown, c.settled[v.Path]) {
			continue
		}

		c.settled[v.Path] = shown
		for _, r := range c.list(ctx, p.EngineRoot) {
			place := dockerproject.Place{Volume: v.Title(), Reader: r.Name, Restart: r.Restart}
			if inplace.Within(r.Source, v.Path) && isOutdated(r) && !slices.Contains(places, place) {
				places = append(places, place)
				delete(c.settled, v.Path)
			}
		}
	}
	return places
}

// isOutdated reports whether a container has another file at its target than the host has at its source.
func isOutdated(r dockerproject.Reader) bool {
	root, err := os.Open(filepath.Join("/proc", strconv.Itoa(r.PID), "root"))
	if err != nil {
		return false // it has exited
	}
	defer root.Close()

	fd, err := disk.Openat2(int(root.Fd()), r.Target, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT})
	if err != nil {
		return false
	}
	target := os.NewFile(uintptr(fd), r.Target)
	defer target.Close()

	mounted, err := target.Stat()
	if err != nil {
		return false
	}
	source, err := os.Stat(r.Source)
	return err != nil || !os.SameFile(mounted, source)
}
