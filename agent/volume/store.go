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

// A Store is a VolumeStore whose machine keeps copies of others' volumes, and has its own copied.
type Store interface {
	volumecopy.Volumes
	// Volumes lists the volumes on the disk, and whether the claim of each was deleted.
	Volumes() (deleted map[string]bool, err error)
	// Yield gives way to the owner of a generation.
	Yield(ctx context.Context, id string, generation int64) error
	// Replicas are what is kept beside the machine's own volumes.
	Replicas() Replicas
}

// Replicas are the copies of other machines' volumes, and what earlier owners have left;
// replication.Store is the real one.
type Replicas interface {
	volumecopy.Copies
	Asides() ([]replication.Aside, error)
	Origin(id string) (replication.Copy, error)
	RemoveAside(id, name string) error
}

// diskVolumes are volumes on a real disk.
type diskVolumes struct{ *runtimevolume.Store }

func (v diskVolumes) Replicas() Replicas { return v.Copies }

// DiskStore returns the Store of volumes on a real disk.
func DiskStore(s *runtimevolume.Store) Store { return diskVolumes{s} }

// placedVolumes are the volumes of this machine, as package reconcile wants them.
type placedVolumes struct{ Store }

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
