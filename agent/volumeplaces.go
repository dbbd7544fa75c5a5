package agent

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (v volumeCopies) MoveVolume(ctx context.Context, claim state.Key, to string) (string, error) {
	return v.agent.duties.MoveVolume(ctx, claim, to)
}

func (v volumeCopies) FailoverVolume(ctx context.Context, claim state.Key, req *skeinv1.FailoverVolumeRequest) (string, error) {
	consent := replica.Preview
	if req.GetNodeIsOff() {
		consent = replica.NodeIsOff
		if req.GetForce() {
			consent = replica.Force
		}
	}
	if node := req.GetRemains(); node != "" {
		return v.agent.duties.FailoverRemains(ctx, claim, node, consent)
	}
	return v.agent.duties.FailoverVolume(ctx, claim, consent)
}

func (v volumeCopies) PlaceVolumes(_ context.Context, node string, has *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	places := replica.Places{Own: has.GetVolumes()}
	if inventory := has.GetInventory(); inventory != nil {
		places.Inventory = &replica.Inventory{Replicas: inventory.GetReplicas(), Deleted: inventory.GetDeleted()}
	}
	for _, a := range has.GetAsides() {
		aside := storage.VolumeAside{ID: a.GetVolume(), Name: a.GetName(), Generation: a.GetGeneration(), Since: time.Unix(a.GetSinceUnix(), 0).UTC()}
		if at := a.GetWrittenUnix(); at != 0 {
			aside.Written = time.Unix(at, 0).UTC()
		}
		places.Asides = append(places.Asides, aside)
	}
	for _, o := range has.GetOrigins() {
		places.Origins = append(places.Origins, replica.Origin{ID: o.GetVolume(), Generation: o.GetGeneration(), At: time.UnixMilli(o.GetAtUnixMs())})
	}
	return v.agent.duties.PlaceVolumes(node, places)
}

// placeVolumes keeps the volumes on this machine's disk in line with their owners, until ctx ends.
func (a *Agent) placeVolumes(ctx context.Context) error {
	return reconcile.New(reconcile.Config{
		Name: a.cfg.Name, Volumes: placedVolumes{a.copyStore()}, Store: a.replica.Store(), Synced: a.replica.SyncedC(), Tell: a.tellPlaces,
		Keep: storage.KeepDeleted, Now: a.cfg.Host.Now, Logger: a.log,
	}).Run(ctx)
}

// tellPlaces brings the leader what is on this machine's disk.
func (a *Agent) tellPlaces(ctx context.Context, has *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, reportPatience)
	defer cancel()
	origins, err := placedVolumes{a.copyStore()}.origins(has.GetVolumes())
	if err != nil {
		return nil, err
	}
	has.Origins = origins
	if has.Inventory, err = (placedVolumes{a.copyStore()}).inventory(); err != nil {
		a.log.Warn("cannot list the replicas on this node", "err", err) // the rest of the report is valid
	}
	switch leads := a.cluster.Leader(); leads {
	case "":
		return nil, cluster.ErrNoLeader
	case a.cfg.Name:
		return volumeCopies{a}.PlaceVolumes(ctx, leads, has)
	default:
		answer, err := a.cluster.Volumes(leads).PlaceVolumes(ctx, has)
		return answer.GetOthers(), err
	}
}

// placedVolumes are the volumes of this machine, as package volumeplace wants them.
type placedVolumes struct{ CopyStore }

// inventory lists the complete replicas and the volumes of deleted claims.
func (v placedVolumes) inventory() (*skeinv1.VolumeInventory, error) {
	replicas, err := v.Replicas().Copies()
	if err != nil {
		return nil, err
	}
	volumes, err := v.Volumes()
	if err != nil {
		return nil, err
	}
	out := &skeinv1.VolumeInventory{}
	for _, c := range replicas {
		if c.Number > 0 {
			out.Replicas = append(out.Replicas, c.ID)
		}
	}
	for id, deleted := range volumes {
		if deleted {
			out.Deleted = append(out.Deleted, id)
		}
	}
	return out, nil
}

// origins tells which copies volumes have gone on from.
func (v placedVolumes) origins(own map[string]int64) (out []*skeinv1.VolumeOrigin, err error) {
	for _, id := range slices.Sorted(maps.Keys(own)) {
		c, err := v.Replicas().Origin(id)
		if err != nil {
			return nil, err
		}
		if c.Number > 0 {
			out = append(out, &skeinv1.VolumeOrigin{Volume: id, Generation: c.Generation, AtUnixMs: c.At.UnixMilli()})
		}
	}
	return out, nil
}

// Asides lists what earlier owners have left, and removes what was left before a time.
func (v placedVolumes) Asides(before time.Time) (out []*skeinv1.VolumeAside, err error) {
	asides, err := v.Replicas().Asides()
	if err != nil {
		return nil, err
	}
	for _, a := range asides {
		if a.Since.Before(before) {
			if err := v.Replicas().RemoveAside(a.ID, a.Name); err != nil {
				return nil, err
			}
			continue
		}
		left := &skeinv1.VolumeAside{Volume: a.ID, Name: a.Name, Generation: a.Generation, SinceUnix: a.Since.Unix()}
		if !a.Written.IsZero() {
			left.WrittenUnix = a.Written.Unix()
		}
		out = append(out, left)
	}
	return out, nil
}
