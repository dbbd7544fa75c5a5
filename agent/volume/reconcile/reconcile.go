// Package reconcile handles local volumes that have a new owner. It reports the disk's contents to
// the leader and quarantines data that this node no longer owns. The leader decides ownership, and
// package runtime/volume stores the data.
package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// reportInterval is how often the disk is reported even without changes, because the leader may
	// have changed.
	reportInterval = 30 * time.Second
	// retryInterval is the delay after an incomplete sync.
	retryInterval = time.Second
)

// Volumes provides access to the volumes on this node's disk. volume.Store implements it.
type Volumes interface {
	// Owned returns the generations of the local volumes by ID.
	Owned() (map[string]int64, error)
	// Mounted reports whether any container has the volume mounted.
	Mounted(id string) (bool, error)
	// Yield gives up the local volume because another node owns a newer generation of it.
	Yield(ctx context.Context, id string, generation int64) error
	// Asides deletes the data that was quarantined before the given time, and lists the remaining
	// quarantined data.
	Asides(before time.Time) ([]*skeinv1.VolumeAside, error)
}

// Config configures a Reconciler.
type Config struct {
	Name    string // this node's name
	Volumes Volumes
	// Store is the node's local state. A change of the node's assignment may mean that the leader
	// has made a decision about its volumes.
	Store  *state.Store
	Synced <-chan struct{}
	// Report sends the disk's contents to the leader. It returns the generations of the volumes
	// that other nodes own.
	Report    func(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (others map[string]int64, err error)
	Retention time.Duration // retention of quarantined data
	Now       func() time.Time
	Logger    *slog.Logger
}

// Reconciler keeps the volumes on this node's disk consistent with their ownership.
type Reconciler struct {
	cfg Config
	log *slog.Logger
}

// New returns a Reconciler. Call Run to start it.
func New(cfg Config) *Reconciler {
	return &Reconciler{cfg: cfg, log: cfg.Logger.With("component", "volumeplace")}
}

// Run reconciles until ctx is done.
func (r *Reconciler) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-r.cfg.Synced:
	}

	watch := r.cfg.Store.Changed(
		state.Selector{Kind: object.KindNode},
		state.Selector{Kind: object.KindVolumeAssignment},
	)
	defer watch.Close()

	var lastErr string
	var confirmed map[string]storage.NodeVolume // the assignment at the previous report
	for {
		assigned, _ := r.assigned() // an unreadable assignment counts as empty
		yielded, err := r.sync(ctx)

		// A change is reported again soon, because the leader needs two consecutive reports to
		// conclude that data is missing.
		changed := yielded || !reflect.DeepEqual(assigned, confirmed)
		delay := reportInterval
		if changed || err != nil {
			delay = retryInterval
		}

		if err != nil {
			if ctx.Err() == nil && err.Error() != lastErr {
				r.log.Warn("cannot reconcile volume ownership", "err", err)
			}
			lastErr = err.Error()
		} else {
			confirmed = assigned
			lastErr = ""
		}

		if !r.await(ctx, watch, assigned, delay) {
			return nil
		}
	}
}

// await waits until this node's assignment differs from before, or until the timeout has elapsed.
// It returns false if ctx is done first.
func (r *Reconciler) await(
	ctx context.Context, watch *state.Watch, before map[string]storage.NodeVolume, timeout time.Duration,
) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-watch.C():
			current, _ := r.assigned() // an unreadable assignment counts as empty
			if !reflect.DeepEqual(current, before) {
				return true
			}
		}
	}
}

// keepsAll reports whether the leader has requested that any quarantined data be kept regardless of
// its age. In that case, and if the assignment is unreadable, all quarantined data on this node is
// kept.
func (r *Reconciler) keepsAll() bool {
	assigned, err := r.assigned()
	if err != nil {
		return true
	}

	for _, volume := range assigned {
		if volume.KeepQuarantined {
			return true
		}
	}
	return false
}

func (r *Reconciler) assigned() (map[string]storage.NodeVolume, error) {
	assignment, err := object.VolumeAssignmentOf(r.cfg.Store, r.cfg.Name)
	return assignment.Volumes, err
}

// sync reports the local volumes to the leader and gives up those for which another node owns a
// newer generation. It reports whether it gave up any.
func (r *Reconciler) sync(ctx context.Context) (yielded bool, err error) {
	owned, err := r.cfg.Volumes.Owned()
	if err != nil {
		return false, err
	}

	oldest := r.cfg.Now().Add(-r.cfg.Retention)
	if r.keepsAll() {
		oldest = time.Time{}
	}
	quarantined, err := r.cfg.Volumes.Asides(oldest)
	if err != nil {
		return false, err
	}

	others, err := r.cfg.Report(ctx, &skeinv1.PlaceVolumesRequest{Volumes: owned, Asides: quarantined})
	if err != nil {
		return false, err
	}

	var errs []error
	for _, id := range slices.Sorted(maps.Keys(others)) {
		localGeneration, isLocal := owned[id]
		if !isLocal || others[id] <= localGeneration {
			continue
		}

		if err := r.yield(ctx, id, others[id]); err != nil {
			errs = append(errs, err)
			continue
		}
		yielded = true
	}
	return yielded, errors.Join(errs...)
}

// yield gives up a local volume in favor of a newer generation, unless a container still uses it.
func (r *Reconciler) yield(ctx context.Context, id string, generation int64) error {
	mounted, err := r.cfg.Volumes.Mounted(id)
	if err != nil {
		return err
	}
	if mounted {
		return errors.New("a container on this node still uses volume " + id)
	}

	return r.cfg.Volumes.Yield(ctx, id, generation)
}
