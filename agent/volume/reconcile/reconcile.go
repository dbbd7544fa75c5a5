// Package reconcile owns what a machine does about volumes that have another owner by now: it
// tells the leader what is on its disk, and puts away what an earlier owner has left. Who owns a
// volume it leaves to the leader, how data is kept to package runtime/volume.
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
	// tellEvery is how often the leader is told, changed or not: it may be another one.
	tellEvery = 30 * time.Second
	// retry is the pause after something that could not be done yet.
	retry = time.Second
)

// Volumes are those on this machine's disk; volume.Store is the real one.
type Volumes interface {
	// Owned lists the generations of the volumes' own folders by ID.
	Owned() (map[string]int64, error)
	// Mounted tells whether a container has a volume.
	Mounted(id string) (bool, error)
	// Yield gives way to the owner of a generation.
	Yield(ctx context.Context, id string, generation int64) error
	// Asides lists what earlier owners have left, and forgets what was left before a time.
	Asides(before time.Time) ([]*skeinv1.VolumeAside, error)
}

// A Config is what a Places needs.
type Config struct {
	Name    string // of this node
	Volumes Volumes
	// Store is this node's copy of the cluster's objects: when its assignment changes the leader may have
	// decided about its volumes.
	Store  *state.Store
	Synced <-chan struct{}
	// Tell brings the leader what is on the disk, and returns the generations of those volumes
	// that other nodes own.
	Tell   func(ctx context.Context, has *skeinv1.PlaceVolumesRequest) (others map[string]int64, err error)
	Keep   time.Duration // how long what an earlier owner has left is kept
	Now    func() time.Time
	Logger *slog.Logger
}

// Places keeps the volumes on a machine's disk in line with their owners.
type Places struct {
	cfg Config
	log *slog.Logger
}

// New returns one that is ready to run.
func New(cfg Config) *Places {
	return &Places{cfg, cfg.Logger.With("component", "volumeplace")}
}

// Run works until ctx ends.
func (p *Places) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-p.cfg.Synced:
	}
	changed := p.cfg.Store.Changed(state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindVolumeAssignment})
	defer changed.Close()
	var said string
	var confirmed map[string]storage.NodeVolume // the assignment at the previous report
	for {
		next := tellEvery
		assigned, _ := p.assigned() // an unreadable assignment counts as empty
		moved, err := p.look(ctx)
		if moved || !reflect.DeepEqual(assigned, confirmed) {
			// The leader needs two consecutive reports to conclude that data is missing.
			next = retry
		}
		if err == nil {
			confirmed = assigned
		}
		if err != nil {
			next = retry
			if ctx.Err() == nil && err.Error() != said {
				p.log.Warn("volumes of other owners are not put away", "err", err)
			}
			said = err.Error()
		} else {
			said = ""
		}
		if err := p.await(ctx, changed, assigned, next); err != nil {
			return nil
		}
	}
}

// await returns when this node's assignment differs from before, or after next.
func (p *Places) await(ctx context.Context, changed *state.Watch, before map[string]storage.NodeVolume, next time.Duration) error {
	timer := time.NewTimer(next)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return nil
		case <-changed.C():
			if now, _ := p.assigned(); !reflect.DeepEqual(now, before) {
				return nil
			}
		}
	}
}

// keepsAll reports whether the leader wants data of an earlier owner kept regardless of its age.
// All such data is kept then.
func (p *Places) keepsAll() bool {
	assigned, err := p.assigned()
	for _, v := range assigned {
		if v.KeepAside {
			return true
		}
	}
	return err != nil
}

func (p *Places) assigned() (map[string]storage.NodeVolume, error) {
	a, err := object.VolumeAssignmentOf(p.cfg.Store, p.cfg.Name)
	return a.Volumes, err
}

// look tells the leader what is here, and gives way to later owners. It tells whether that has
// changed anything.
func (p *Places) look(ctx context.Context) (changed bool, err error) {
	own, err := p.cfg.Volumes.Owned()
	if err != nil {
		return false, err
	}
	oldest := p.cfg.Now().Add(-p.cfg.Keep)
	if p.keepsAll() {
		oldest = time.Time{}
	}
	asides, err := p.cfg.Volumes.Asides(oldest)
	if err != nil {
		return false, err
	}
	others, err := p.cfg.Tell(ctx, &skeinv1.PlaceVolumesRequest{Volumes: own, Asides: asides})
	if err != nil {
		return false, err
	}
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(others)) {
		if have, here := own[id]; !here || others[id] <= have {
			continue
		}
		mounted, err := p.cfg.Volumes.Mounted(id)
		if err == nil && mounted {
			err = errors.New("a container of this node still has volume " + id)
		}
		if err == nil {
			err = p.cfg.Volumes.Yield(ctx, id, others[id])
		}
		changed = changed || err == nil
		errs = append(errs, err)
	}
	return changed, errors.Join(errs...)
}
