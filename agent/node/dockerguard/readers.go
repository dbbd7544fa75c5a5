package dockerguard

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// Readers returns the mounts of Docker's running containers. Like stored, it does not need the daemon.
func (g *Guard) Readers(engineRoot string) (readers []dockerproject.Reader) {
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
			readers = append(readers, dockerproject.Reader{
				Name: "Docker's container " + name, Restart: "docker restart " + name, PID: config.State.Pid, Source: m.Source, Target: target,
			})
		}
	}
	return readers
}
