package volumetest

import (
	"maps"

	"github.com/skein-dev/skein/runtime/volume"
)

// Disk describes the file system that holds the persistent volumes. The zero value has 100 GiB, no
// quotas and no other data.
type Disk struct {
	Bytes  int64 // 0 means 100 GiB
	Others int64 // bytes used by other data
	Quotas bool
}

// SetDisk sets the simulated file system.
func (v *Volumes) SetDisk(d Disk) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.disk = d
}

// Write sets the size of a persistent volume's data. It returns false if that exceeds the quota.
func (v *Volumes) Write(id string, bytes int64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.sizes == nil {
		v.sizes = map[string]int64{}
	}
	if limit := v.limits[id]; v.disk.Quotas && limit > 0 && bytes > limit {
		return false
	}
	v.sizes[id] = bytes
	return true
}

// Volumes lists the persistent volumes.
func (v *Volumes) Volumes() (deleted map[string]bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	deleted = map[string]bool{}
	for id := range v.persistent {
		deleted[id] = v.trashed[id]
	}
	return deleted, nil
}

// Use returns the size set by Write.
func (v *Volumes) Use(id string, deleted bool) (volume.Usage, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	u := volume.Usage{ID: id, Bytes: v.sizes[id], Deleted: deleted}
	if v.disk.Quotas {
		u.Limit = v.limits[id]
	}
	return u, nil
}

// Limit records a quota.
func (v *Volumes) Limit(id string, bytes int64) (enforced bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.disk.Quotas {
		return false, nil
	}
	if v.limits == nil {
		v.limits = map[string]int64{}
	}
	v.limits[id] = bytes
	return true, nil
}

// ClearReplicaLimits does nothing.
func (*Volumes) ClearReplicaLimits() error { return nil }

// Disk returns the size and the free space of the simulated file system.
func (v *Volumes) Disk() (size, free int64, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	size = v.disk.Bytes
	if size == 0 {
		size = 100 << 30
	}
	free = size - v.disk.Others
	for id, size := range maps.All(v.sizes) {
		if v.persistent[id] {
			free -= size
		}
	}
	return size, max(free, 0), nil
}
