// Package reconcile owns what a machine does about volumes that have another owner by now: it
// tells the leader what is on its disk, and puts away what an earlier owner has left. Who owns a
// volume it leaves to the leader, how data is kept to package runtime/volume.
package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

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
	// Store is this node's copy of the cluster's objects: when its Node changes the leader may have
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
	changed := p.cfg.Store.Changed(state.Selector{Kind: object.KindNode})
	defer changed.Close()
	var said string
	for {
		next := tellEvery
		moved, err := p.look(ctx)
		if moved {
			next = retry // the leader hears of that, too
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
		if err := p.await(ctx, changed, next); err != nil {
			return nil
		}
	}
}

// await returns when the leader says something else of this node's volumes, or after a while.
func (p *Places) await(ctx context.Context, changed *state.Watch, next time.Duration) error {
	timer := time.NewTimer(next)
	defer timer.Stop()
	before := p.told()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return nil
		case <-changed.C():
			if p.told() != before {
				return nil
			}
		}
	}
}

// keepsAll tells whether the leader wants something to stay that an earlier owner has left, however
// old it is. All the rest stays with it.
func (p *Places) keepsAll() bool {
	var told map[string]storage.NodeVolume
	if text := p.told(); text != "" && json.Unmarshal([]byte(text), &told) != nil {
		return true // nothing is removed that is not understood
	}
	for _, v := range told {
		if v.KeepAside {
			return true
		}
	}
	return false
}

// told is what the leader says of this node's volumes.
func (p *Places) told() string {
	row, there := p.cfg.Store.Get(state.Key{Kind: object.KindNode, Name: p.cfg.Name})
	if !there {
		return ""
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return ""
	}
	return node.Annotations[storage.AnnotationNodeVolumes]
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
