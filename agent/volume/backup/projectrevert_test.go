package backup

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

var errBeingReverted = errors.New("it is being reverted")

// revertingPods is a node without Pods, on which all data is being reverted.
type revertingPods struct{ Pods }

func (revertingPods) HasUsers([]string) (bool, error) { return false, nil }

func (revertingPods) WatchReverts([]string) func() error {
	return func() error { return errBeingReverted }
}

func TestPathWithoutWritersIsNotSavedDuringItsRevert(t *testing.T) {
	projects := NewProjects(ProjectConfig{Store: replication.Open(t.TempDir()), Pods: revertingPods{}, StateDir: t.TempDir()})
	path := &skeinv1.SavedHostPath{Path: t.TempDir(), MountPoint: "/"}
	c := &projectCapture{
		cfg: projects.cfg, start: &skeinv1.CaptureProjectStart{Paths: []*skeinv1.PlannedHostPath{{Path: path}}},
		w: blocks.NewWriter(&blocks.Key{}, nil), still: projects.cfg.Store.NewCapture(),
	}
	defer c.close()

	if err := c.readPaths(t.Context()); !errors.Is(err, errBeingReverted) {
		t.Errorf("got %v, want %v", err, errBeingReverted)
	}
}
