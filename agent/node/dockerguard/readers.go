package dockerguard

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A runningMount is a mount of one of Docker's running containers.
type runningMount struct {
	dockerproject.Reader
	writable bool
}

// Readers returns the mounts of Docker's running containers.
func (g *Guard) Readers(engineRoot string) (readers []dockerproject.Reader) {
	for _, m := range g.runningMounts(engineRoot) {
		readers = append(readers, m.Reader)
	}
	return readers
}

// WritablePaths returns the host paths to which running containers can write, in the engines from which
// projects have moved to this node.
func (g *Guard) WritablePaths() (paths []string, _ error) {
	projects, err := object.DockerProjects(g.cfg.Replica.Store())
	if err != nil {
		return nil, err
	}

	roots := map[string]bool{}
	for _, p := range projects {
		if p.Node == g.cfg.Node {
			roots[p.EngineRoot] = true
		}
	}
	for root := range roots {
		for _, m := range g.runningMounts(root) {
			if m.writable && m.Source != "" {
				paths = append(paths, m.Source)
			}
		}
	}
	return paths, nil
}

// runningMounts does not need the daemon, like stored.
func (g *Guard) runningMounts(engineRoot string) (mounts []runningMount) {
	if g.cfg.Host == nil {
		return nil
	}

	root := filepath.Join(engineRoot, "containers")
	entries, _ := os.ReadDir(root) // Docker may have been removed
	for _, entry := range entries {
		var config struct {
			Name        string
			State       struct{ Pid int }
			MountPoints map[string]struct {
				Name, Source string
				RW           bool
				Spec         struct{ VolumeOptions struct{ Subpath string } }
			}
		}
		if !readJSON(filepath.Join(root, entry.Name(), "config.v2.json"), &config) || !g.cfg.Host.IsAlive(entry.Name(), config.State.Pid) {
			continue
		}

		name := strings.TrimPrefix(config.Name, "/")
		for _, target := range slices.Sorted(maps.Keys(config.MountPoints)) {
			m := config.MountPoints[target]
			if m.Name != "" {
				m.Source = filepath.Join(engineRoot, "volumes", m.Name, "_data", m.Spec.VolumeOptions.Subpath)
			}
			reader := dockerproject.Reader{
				Name: "Docker's container " + name, Restart: "docker restart " + name, PID: config.State.Pid, Source: m.Source, Target: target,
			}
			mounts = append(mounts, runningMount{Reader: reader, writable: m.RW})
		}
	}
	return mounts
}
