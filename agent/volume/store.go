package volume

import (
	"context"
	"maps"
	"slices"
	"time"

	volumecopy "github.com/skein-dev/skein/agent/volume/copy"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	runtimevolume "github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Store is a volume store that supports replication in both directions.
type Store interface {
	volumecopy.Volumes
	// Volumes lists the volumes on the disk, and whether the claim of each was deleted.
	Volumes() (deleted map[string]bool, err error)
	// Yield gives up the local volume because another node owns a newer generation of it.
	Yield(ctx context.Context, id string, generation int64) error
	// Replicas returns the store of replicas and quarantined data.
	Replicas() Replicas
}

// Replicas holds the replicas of other nodes' volumes and the quarantined data of volumes that this
// node used to own. replication.Store implements it.
type Replicas interface {
	volumecopy.Copies
	ListQuarantined() ([]replication.Quarantined, error)
	Origin(id string) (replication.Replica, error)
	RemoveQuarantined(id, name string) error
}

// diskVolumes implements Store on a real disk.
type diskVolumes struct{ *runtimevolume.Store }

func (v diskVolumes) Replicas() Replicas { return v.ReplicaStore }

// DiskStore returns a Store that is backed by s.
func DiskStore(s *runtimevolume.Store) Store { return diskVolumes{s} }

// placedVolumes adapts a Store to package reconcile.
type placedVolumes struct{ Store }

// inventory lists the complete replicas and the volumes of deleted claims.
func (v placedVolumes) inventory() (*skeinv1.VolumeInventory, error) {
	replicas, err := v.Replicas().Replicas()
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

// origins returns an entry for each owned volume that was promoted from a replica. The entry has
// the generation and time of that replica.
func (v placedVolumes) origins(owned map[string]int64) (out []*skeinv1.VolumeOrigin, err error) {
	for _, id := range slices.Sorted(maps.Keys(owned)) {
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

// Asides deletes the data that was quarantined before the given time, and lists the remaining
// quarantined data.
func (v placedVolumes) Asides(before time.Time) (out []*skeinv1.VolumeAside, err error) {
	asides, err := v.Replicas().ListQuarantined()
	if err != nil {
		return nil, err
	}
	for _, a := range asides {
		if a.Since.Before(before) {
			if err := v.Replicas().RemoveQuarantined(a.ID, a.Name); err != nil {
				return nil, err
			}
			continue
		}
		entry := &skeinv1.VolumeAside{Volume: a.ID, Name: a.Name, Generation: a.Generation, SinceUnix: a.Since.Unix()}
		if !a.Written.IsZero() {
			entry.WrittenUnix = a.Written.Unix()
		}
		out = append(out, entry)
	}
	return out, nil
}
