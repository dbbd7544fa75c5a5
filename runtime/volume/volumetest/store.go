package volumetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Store simulates the persistent volumes, replicas and quarantined data on a node's disk. It
// outlives agents, and follows the overwrite rules of packages volume and replication. A volume's
// data is the sequence numbers recorded by Write.
type Store struct {
	*model
	now func() time.Time // the wall clock

	mu          sync.Mutex
	own         map[string]*volumeDir
	trash       map[string]*volumeDir
	replicas    map[string]*volumeDir
	quarantined []quarantinedDir
	mounts      map[mount]*volumeDir
	// sealed is called with the point in time and the data of each replica that is sent.
	sealed func(id string, at time.Time, data Data)
}

type model = Volumes // embedding Volumes by name would hide its Volumes method

// volumeDir is a volume or a replica. A volume keeps the Number that it had as a replica.
type volumeDir struct {
	replication.Replica
	data  Data
	moved time.Time // when all data was sent to the next owner; zero if it was not
}

// mount is a volume mount in a container.
type mount struct{ pod, container, id string }

// NewStore returns an empty disk. If sealed is not nil, it is called with the point in time and the
// data of each replica that is sent.
func NewStore(now func() time.Time, sealed func(id string, at time.Time, data Data)) *Store {
	return &Store{
		model: &Volumes{}, now: now, sealed: sealed,
		own: map[string]*volumeDir{}, trash: map[string]*volumeDir{}, replicas: map[string]*volumeDir{}, mounts: map[mount]*volumeDir{},
	}
}

// Reboot removes all mounts, as if all containers had stopped.
func (f *Store) Reboot() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.mounts)
}

// Write writes a number to each persistent volume that the Pod has mounted. next returns the
// number, given the volume's ID, generation and current data.
func (f *Store) Write(pod string, next func(id string, generation int64, current Data) int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	written := map[*volumeDir]bool{}
	for m, to := range f.mounts {
		if m.pod == pod && !written[to] {
			written[to] = true
			to.data = to.data.With(next(m.id, to.Generation, to.data))
		}
	}
}

// Has returns the data and generation of a local volume. The generation is 0 if the node does not
// have it.
func (f *Store) Has(id string) (Data, int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if own := f.own[id]; own != nil {
		return own.data, own.Generation
	}
	return nil, 0
}

// Restore creates a volume from a backup.
func (f *Store) Restore(id string, data Data) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.own[id] = &volumeDir{Replica: replication.Replica{ID: id, Generation: 1}, data: data}
}

// Discard removes a volume whose data was converted to a mirrored volume.
func (f *Store) Discard(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.own, id)
}

// Holds reports whether the disk has a volume, or a replica of it.
func (f *Store) Holds(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.own[id] != nil || f.replicas[id] != nil || f.trash[id] != nil
}

// Persistent mounts a volume as package volume does. It uses the local volume if it has the
// requested generation, promotes a replica, or creates a new volume if p.New is set.
func (f *Store) Persistent(ctx context.Context, pod, container string, number int, p volume.Persistent, sub string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, err := f.find(p)
	if err != nil {
		return "", err
	}
	found.moved = time.Time{} // a Pod is about to write to it again
	f.mounts[mount{pod, container, p.ID}] = found
	p.New = true
	return f.model.Persistent(ctx, pod, container, number, p, sub)
}

type quarantinedDir struct {
	replication.Quarantined
	dir *volumeDir
}

// adoptQuarantined makes the quarantined data that p names the volume, if the node has that data.
func (f *Store) adoptQuarantined(p volume.Persistent) {
	i := slices.IndexFunc(f.quarantined, func(q quarantinedDir) bool { return q.ID == p.ID && q.Name == p.Quarantined })
	if i < 0 {
		return
	}

	f.own[p.ID] = f.quarantined[i].dir
	f.own[p.ID].Generation = p.Generation
	f.quarantined = slices.Delete(f.quarantined, i, i+1)
}

func (f *Store) find(p volume.Persistent) (*volumeDir, error) {
	f.adoptQuarantined(p)
	if f.own[p.ID] == nil && f.trash[p.ID] != nil {
		f.own[p.ID] = f.trash[p.ID]
		delete(f.trash, p.ID)
	}
	own := f.own[p.ID]
	replica := f.replicas[p.ID]
	if own != nil && own.Generation >= p.Generation {
		return own, nil
	}
	if replica != nil && replica.Generation < p.Generation || replica == nil && own != nil && !own.moved.IsZero() {
		f.yield(p.ID, p.Generation)
		replica = f.replicas[p.ID]
		replica.Generation = p.Generation
		f.own[p.ID] = replica
		delete(f.replicas, p.ID)
		return replica, nil
	}
	if own != nil || replica != nil || !p.New {
		return nil, fmt.Errorf("volume %s: %w", p.ID, volume.ErrNoData)
	}
	f.own[p.ID] = &volumeDir{Replica: replication.Replica{ID: p.ID, Generation: max(1, p.Generation)}}
	return f.own[p.ID], nil
}

// Adopt promotes the local replica, or the named quarantined data, to the volume of the given generation.
func (f *Store) Adopt(_ context.Context, id string, generation int64, quarantined string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.find(volume.Persistent{ID: id, Generation: generation, Quarantined: quarantined}) // there may be no local data
	return nil
}

// Release removes a container's mounts.
func (f *Store) Release(pod, container string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for m := range f.mounts {
		if m.pod == pod && m.container == container {
			delete(f.mounts, m)
		}
	}
	return f.model.Release(pod, container)
}

// Remove removes a Pod's mounts.
func (f *Store) Remove(pod string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for m := range f.mounts {
		if m.pod == pod {
			delete(f.mounts, m)
		}
	}
	return f.model.Remove(pod)
}

// Deleted moves volumes to the trash, and removes those whose retention time has passed.
func (f *Store) Deleted(until map[string]time.Time, now time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, deadline := range until {
		if own := f.own[id]; own != nil {
			f.trash[id] = own
			delete(f.own, id)
		}
		if now.After(deadline) {
			delete(f.trash, id)
		}
	}
	return f.model.Deleted(until, now)
}

// Owned returns the generation of each local volume by ID.
func (f *Store) Owned() (map[string]int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[string]int64{}
	for id, own := range f.own {
		out[id] = own.Generation
	}
	return out, nil
}

// Mounted reports whether a container has the volume mounted.
func (f *Store) Mounted(id string) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mounted(id), nil
}

func (f *Store) mounted(id string) bool {
	for m := range f.mounts {
		if m.id == id {
			return true
		}
	}
	return false
}

// Moved records that all of a volume's data has been sent to its next owner.
func (f *Store) Moved(id string, generation int64, at time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	own := f.own[id]
	if own == nil || own.Generation != generation {
		return fmt.Errorf("volume %s with generation %d is not on this node", id, generation)
	}
	own.moved = at
	return nil
}

// Yield gives up a volume to the owner with the given generation.
func (f *Store) Yield(_ context.Context, id string, generation int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mounted(id) {
		return errors.New("a container has mounted volume " + id)
	}
	f.yield(id, generation)
	return nil
}

func (f *Store) yield(id string, generation int64) {
	own := f.own[id]
	if own == nil || own.Generation >= generation {
		return
	}
	delete(f.own, id)
	if newer := f.replicas[id]; own.moved.IsZero() || newer != nil && newer.Generation > own.Generation {
		entry := replication.Quarantined{ID: id, Name: fmt.Sprintf("owner-%d", own.Generation), Generation: own.Generation, Since: f.now()}
		f.quarantined = append(f.quarantined, quarantinedDir{entry, own})
		return
	}
	own.At = own.moved
	own.moved = time.Time{}
	own.Number++
	f.replicas[id] = own
}

// Origin returns the zero value, because the simulation does not record which replica was promoted.
func (f *Store) Origin(string) (replication.Replica, error) { return replication.Replica{}, nil }

// ListQuarantined lists the quarantined data of previous owners.
func (f *Store) ListQuarantined() ([]replication.Quarantined, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	var list []replication.Quarantined
	for _, q := range f.quarantined {
		list = append(list, q.Quarantined)
	}
	return list, nil
}

// RemoveQuarantined deletes quarantined data.
func (f *Store) RemoveQuarantined(id, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.quarantined = slices.DeleteFunc(f.quarantined, func(a quarantinedDir) bool { return a.ID == id && a.Name == name })
	return nil
}
