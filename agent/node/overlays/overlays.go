// Package overlays keeps a node's overlays for as long as a Closure lists them, and reports on them to
// the leader. See "Overlays" in ../DESIGN.md.
package overlays

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/volume"
)

// retryInterval is how often an obsolete overlay is examined again.
const retryInterval = time.Second

// ErrUnsupported is the error of a node whose volumes are no Store.
var ErrUnsupported = errors.New("this node does not support overlays")

// A Store holds the overlays. See volume.Store, which implements it.
type Store interface {
	OverlayHost(ctx context.Context, o volume.Overlay, pod, container string, number int, path string, kind volume.HostType, sub string) (string, error)
	OverlayPersistent(ctx context.Context, id, pod, container string, number int, v volume.Persistent, sub string) (string, error)
	CheckOverlay(context.Context, volume.OverlayCheck) error
	OverlayProblem(id string) error
	Overlays() ([]string, error)
	DiscardOverlay(id string) error
}

var _ Store = (*volume.Store)(nil)

// Replica is the node's local state.
type Replica interface {
	Store() *state.Store
	SyncedWithLeader() bool
}

// A Manager manages the overlays of a node.
type Manager struct {
	Store Store // nil if the node has none

	replica Replica
	log     *slog.Logger
	mounted notify.Signal
}

// New returns a Manager. store may be nil.
func New(store Store, replica Replica, log *slog.Logger) *Manager {
	return &Manager{Store: store, replica: replica, log: log, mounted: notify.New()}
}

// Mounted must follow each attempt to mount an overlay, whose trial may have ended meanwhile.
func (m *Manager) Mounted() { m.mounted.Notify() }

// Run discards obsolete overlays until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	if m.Store == nil {
		return nil
	}
	closures := m.replica.Store().Changed(state.Selector{Kind: release.KindClosure})
	defer closures.Close()

	for failing := false; ; {
		done, err := m.discardObsolete()
		if err != nil && !failing {
			m.log.Warn("cannot discard the writes of a rehearsal", "err", err)
		}
		failing = err != nil

		var retry <-chan time.Time
		if !done {
			retry = time.After(retryInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-closures.C():
		case <-m.mounted:
		case <-retry:
		}
	}
}

// discardObsolete reads the Closures last, so that they are at least as new as the overlays.
func (m *Manager) discardObsolete() (done bool, _ error) {
	ids, err := m.Store.Overlays()
	if err != nil || len(ids) == 0 {
		return err == nil, err
	}
	if !m.replica.SyncedWithLeader() {
		return false, nil
	}

	for _, row := range m.replica.Store().List(release.KindClosure, "", "") {
		closure, err := object.Decode[release.Closure](row)
		if err != nil {
			return false, err
		}
		if closure.Overlay != nil {
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == closure.Overlay.ID })
		}
	}

	for _, id := range ids {
		err = errors.Join(err, m.Store.DiscardOverlay(id))
	}
	return err == nil, err
}
