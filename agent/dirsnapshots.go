package agent

import (
	"context"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object"
	projectplacement "github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/volume"
)

var _ freeze.Guard = (*node.Node)(nil)

func directorySnapshotsDir(cfg Config) string {
	return filepath.Join(cfg.DataDir, "directory-snapshots")
}

func removeDirectorySnapshots(cfg Config) error { return os.RemoveAll(directorySnapshotsDir(cfg)) }

// openDirectorySnapshots returns the store for snapshots of directories, or nil on a simulated host. It calls
// the node only once it runs.
func (g *nodeGroup) openDirectorySnapshots() (*dirsnapshot.Service, error) {
	store, onDisk := g.runtime.volumes.(*volume.Store)
	if !onDisk {
		return nil, nil
	}

	untrusted := func() ([]string, error) {
		local, err := object.PlacementsOn(g.cluster.replica.Store(), g.cfg.Name)
		return projectplacement.UntrustedIn(local), err
	}
	return dirsnapshot.Open(dirsnapshot.Config{
		Dir: directorySnapshotsDir(*g.cfg), DataDirs: []string{g.cfg.DataDir, filepath.Join(g.cfg.DataDir, VolumesDir)},
		Volumes: store.ReplicaStore, Node: func() dirsnapshot.Node { return g.Node }, Untrusted: untrusted, DockerPaths: g.dockerGuard.WritablePaths,
		Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
	})
}

func (g *nodeGroup) reverts() node.Reverts {
	if g.snapshots == nil {
		return nil
	}
	return g.snapshots
}

func (g *nodeGroup) runDirectorySnapshots(ctx context.Context) error {
	if g.snapshots == nil {
		return nil
	}
	return g.snapshots.Run(ctx)
}

// connectDirectorySnapshots lets the leader reach this node's snapshots of directories.
func (g *apiGroup) connectDirectorySnapshots() {
	if g.node.snapshots != nil {
		g.Directories.Local = g.node.snapshots
	}
}
