package volume

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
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

// diskVolumes implements Store on a real disk. The embedded store provides all methods but Replicas.
type diskVolumes struct{ *runtimevolume.Store }

func (v diskVolumes) Replicas() Replicas { return v.Store.ReplicaStore }

// DiskStore returns a Store that is backed by s.
func DiskStore(s *runtimevolume.Store) Store { return diskVolumes{Store: s} }

// placedVolumes adapts a Store to package reconcile.
type placedVolumes struct {
	store Store
	keeps func(id string) bool // see Config.Keeps
}

func (v placedVolumes) Owned() (map[string]int64, error) {
	return v.store.Owned()
}

func (v placedVolumes) Mounted(id string) (bool, error) {
	return v.store.Mounted(id)
}

func (v placedVolumes) Yield(ctx context.Context, id string, generation int64) error {
	return v.store.Yield(ctx, id, generation)
}

// Asides deletes the data that was quarantined before the given time, and lists the remaining
// quarantined data.
func (v placedVolumes) Asides(before time.Time) ([]*skeinv1.VolumeAside, error) {
	list, err := v.store.Replicas().ListQuarantined()
	if err != nil {
		return nil, err
	}

	var remaining []*skeinv1.VolumeAside
	for _, quarantined := range list {
		kept := v.keeps != nil && v.keeps(quarantined.ID)
		if quarantined.Since.Before(before) && !kept {
			if err := v.store.Replicas().RemoveQuarantined(quarantined.ID, quarantined.Name); err != nil {
				return nil, err
			}
			continue
		}

		entry := &skeinv1.VolumeAside{
			Volume:     quarantined.ID,
			Name:       quarantined.Name,
			Generation: quarantined.Generation,
			SinceUnix:  quarantined.Since.Unix(),
		}
		if !quarantined.Written.IsZero() {
			entry.WrittenUnix = quarantined.Written.Unix()
		}
		remaining = append(remaining, entry)
	}
	return remaining, nil
}

// removeConverted deletes the directories that were quarantined when a volume became mirrored. The data
// that a failover has left stays, because it may have writes that the volume never had.
func (v placedVolumes) removeConverted(id string) error {
	list, err := v.store.Replicas().ListQuarantined()
	if err != nil {
		return err
	}

	for _, quarantined := range list {
		data := storage.QuarantinedData{Name: quarantined.Name}
		if quarantined.ID != id || !data.Converted() {
			continue
		}
		if err := v.store.Replicas().RemoveQuarantined(id, quarantined.Name); err != nil {
			return err
		}
	}
	return nil
}

// inventory lists the complete replicas and the volumes of deleted claims.
func (v placedVolumes) inventory() (*skeinv1.VolumeInventory, error) {
	replicas, err := v.store.Replicas().Replicas()
	if err != nil {
		return nil, err
	}
	volumes, err := v.store.Volumes()
	if err != nil {
		return nil, err
	}

	inventory := &skeinv1.VolumeInventory{}
	for _, replica := range replicas {
		if replica.Number > 0 {
			inventory.Replicas = append(inventory.Replicas, replica.ID)
		}
	}
	for id, deleted := range volumes {
		if deleted {
			inventory.Deleted = append(inventory.Deleted, id)
		}
	}
	return inventory, nil
}

// origins returns an entry for each owned volume that was promoted from a replica. The entry has
// the generation and time of that replica.
func (v placedVolumes) origins(owned map[string]int64) ([]*skeinv1.VolumeOrigin, error) {
	var origins []*skeinv1.VolumeOrigin
	for _, id := range slices.Sorted(maps.Keys(owned)) {
		replica, err := v.store.Replicas().Origin(id)
		if err != nil {
			return nil, err
		}

		if replica.Number > 0 {
			origins = append(origins, &skeinv1.VolumeOrigin{
				Volume:     id,
				Generation: replica.Generation,
				AtUnixMs:   replica.At.UnixMilli(),
			})
		}
	}
	return origins, nil
}
