// Package volumeops binds claims to restored and adopted data, and removes volumes. Store.Volumes
// returns its Manager.
package volumeops

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Config holds the dependencies of a Manager.
type Config struct {
	Rows func() *state.Store
	Now  func() time.Time
	UID  func() string
	// Generation returns how often the cluster was recovered. nil means never.
	Generation func() uint64
	// UnknownVolumes lists the volumes on the nodes' disks that have no PersistentVolume. It may be nil.
	UnknownVolumes func() []*skeinv1.UnknownVolume

	Path Path
}

// Path is the store's write path.
type Path interface {
	Change(ctx context.Context, by request.Writer, opt request.Options, c request.Change) (request.Result, error)
	Transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error
}

// A Manager carries out operations on volumes.
type Manager struct{ cfg Config }

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg} }

// VolumeSupport describes the volumes that the cluster can hold.
func (m *Manager) VolumeSupport() (storage.Support, error) { return lookup.VolumeSupport(m.cfg.Rows()) }

// WillMirror reports whether a claim that has no volume yet is expected to get a mirrored one.
func (m *Manager) WillMirror(c *corev1.PersistentVolumeClaim) (bool, error) {
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil || !inventory.Mirrors(c) {
		return false, err
	}
	if !inventory.Automatic(c) {
		return true, nil
	}

	support, err := lookup.VolumeSupport(m.cfg.Rows())
	return err == nil && support.AutomaticObstacle() == "", err
}
