package agent

import (
	"path/filepath"

	"github.com/skein-dev/skein/agent/object"
	projectplacement "github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/runtime/volume"
)

// connectProjectBackups lets backups read this node's host paths, and its projects at one instant. A
// simulated host has no files.
func (g *apiGroup) connectProjectBackups() {
	store, onDisk := g.runtime.volumes.(*volume.Store)
	if !onDisk {
		return
	}

	dir := filepath.Join(g.cfg.DataDir, "project-backups")
	paths := hostfiles.NewPlanner(hostfiles.Config{
		Node: g.cfg.Name, DataDir: g.cfg.DataDir, RecordFile: filepath.Join(dir, "included.json"),
		Untrusted: g.untrustedPaths, Vanished: g.node.VanishedHostPath, LastDisk: g.node.LastDiskOfHostPath,
	})
	g.HostRestores.Include = paths.Include
	g.ClusterBackups.Projects.Local = backup.NewProjects(backup.ProjectConfig{
		Backups: g.volume.backups, Store: store.ReplicaStore, Pods: g.node.Node, Mirrors: g.volume.mirrors,
		Paths: paths, StateDir: filepath.Join(dir, "cache"),
	})
}

// untrustedPaths returns the directories of this node that the containers of projects in place can write to.
func (g *apiGroup) untrustedPaths() ([]string, error) {
	local, err := object.PlacementsOn(g.cluster.replica.Store(), g.cfg.Name)
	return projectplacement.UntrustedIn(local), err
}
