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

// Folders are the persistent volumes on the disk of a machine, and what it has of others: copies,
// and what earlier owners have left. They outlive agents, and follow the rules of packages volume
// and replication on who may overwrite what. The data of a volume is what Write was told.
type Folders struct {
	*model
	now func() time.Time // the wall clock

	mu     sync.Mutex
	own    map[string]*folder
	bin    map[string]*folder
	copies map[string]*folder
	asides []replication.Aside
	mounts map[mount]*folder
	// Sealed is told of the moment that each copy has, while nobody writes.
	sealed func(id string, at time.Time, data Data)
}

type model = Volumes // a field of their own name would hide a method

// A folder is a volume, or a copy of one: that of a volume keeps from when it was a copy itself
// how many were made.
type folder struct {
	replication.Copy
	data  Data
	moved time.Time // all of it went to the next owner; zero: no
}

// A mount is that of a volume in a container.
type mount struct{ pod, container, id string }

// NewFolders returns an empty disk. sealed is told of the moment of each copy and what it has; it
// may be nil.
func NewFolders(now func() time.Time, sealed func(id string, at time.Time, data Data)) *Folders {
	return &Folders{
		model: &Volumes{}, now: now, sealed: sealed,
		own: map[string]*folder{}, bin: map[string]*folder{}, copies: map[string]*folder{}, mounts: map[mount]*folder{},
	}
}

// Reboot ends all containers, and with them their mounts.
func (f *Folders) Reboot() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.mounts)
}

// Write has a Pod write a number to each persistent volume that it has mounted. next gives the
// number, and is told what the volume has had before, and of which generation it is.
func (f *Folders) Write(pod string, next func(id string, generation int64, had Data) int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	written := map[*folder]bool{}
	for m, to := range f.mounts {
		if m.pod == pod && !written[to] {
			written[to] = true
			to.data = to.data.With(next(m.id, to.Generation, to.data))
		}
	}
}

// Has returns what a machine's own folder of a volume holds, and its generation; 0: it has none.
func (f *Folders) Has(id string) (Data, int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if own := f.own[id]; own != nil {
		return own.data, own.Generation
	}
	return nil, 0
}

// Restore creates a volume with the data of a backup.
func (f *Folders) Restore(id string, data Data) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.own[id] = &folder{Copy: replication.Copy{ID: id, Generation: 1}, data: data}
}

// Holds reports whether the disk has a volume, or a replica of it.
func (f *Folders) Holds(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.own[id] != nil || f.copies[id] != nil || f.bin[id] != nil
}

// Persistent mounts a volume as package volume does: what is here with the generation asked for,
// or the copy that goes on as it, or a new one if it may be made.
func (f *Folders) Persistent(ctx context.Context, pod, container string, number int, p volume.Persistent, sub string) (string, error) {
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

func (f *Folders) find(p volume.Persistent) (*folder, error) {
	if f.own[p.ID] == nil && f.bin[p.ID] != nil {
		f.own[p.ID] = f.bin[p.ID]
		delete(f.bin, p.ID)
	}
	own, copied := f.own[p.ID], f.copies[p.ID]
	if own != nil && own.Generation >= p.Generation {
		return own, nil
	}
	if copied != nil && copied.Generation < p.Generation {
		f.yield(p.ID, p.Generation)
		copied.Generation = p.Generation
		f.own[p.ID] = copied
		delete(f.copies, p.ID)
		return copied, nil
	}
	if own != nil || copied != nil || !p.New {
		return nil, fmt.Errorf("volume %s: %w", p.ID, volume.ErrNoData)
	}
	f.own[p.ID] = &folder{Copy: replication.Copy{ID: p.ID, Generation: max(1, p.Generation)}}
	return f.own[p.ID], nil
}

// Adopt has the copy that is here go on as the volume of a generation.
func (f *Folders) Adopt(_ context.Context, id string, generation int64, _ string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.find(volume.Persistent{ID: id, Generation: generation}) // nothing of it may be here
	return nil
}

// Release unmounts what a container had.
func (f *Folders) Release(pod, container string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for m := range f.mounts {
		if m.pod == pod && m.container == container {
			delete(f.mounts, m)
		}
	}
	return f.model.Release(pod, container)
}

// Remove unmounts what a Pod had.
func (f *Folders) Remove(pod string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for m := range f.mounts {
		if m.pod == pod {
			delete(f.mounts, m)
		}
	}
	return f.model.Remove(pod)
}

// Deleted puts volumes into the bin, and removes those whose time is over.
func (f *Folders) Deleted(until map[string]time.Time, now time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, keep := range until {
		if own := f.own[id]; own != nil {
			f.bin[id] = own
			delete(f.own, id)
		}
		if now.After(keep) {
			delete(f.bin, id)
		}
	}
	return f.model.Deleted(until, now)
}

// Owned lists the generations of the volumes' own folders by ID.
func (f *Folders) Owned() (map[string]int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[string]int64{}
	for id, own := range f.own {
		out[id] = own.Generation
	}
	return out, nil
}

// Mounted tells whether a container has a volume.
func (f *Folders) Mounted(id string) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mounted(id), nil
}

func (f *Folders) mounted(id string) bool {
	for m := range f.mounts {
		if m.id == id {
			return true
		}
	}
	return false
}

// Moved notes that all data of a volume went to its next owner.
func (f *Folders) Moved(id string, generation int64, at time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	own := f.own[id]
	if own == nil || own.Generation != generation {
		return fmt.Errorf("volume %s is not here with generation %d", id, generation)
	}
	own.moved = at
	return nil
}

// Yield gives way to the owner of a generation.
func (f *Folders) Yield(_ context.Context, id string, generation int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mounted(id) {
		return errors.New("a container has volume " + id)
	}
	f.yield(id, generation)
	return nil
}

func (f *Folders) yield(id string, generation int64) {
	own := f.own[id]
	if own == nil || own.Generation >= generation {
		return
	}
	delete(f.own, id)
	if newer := f.copies[id]; own.moved.IsZero() || newer != nil && newer.Generation > own.Generation {
		f.asides = append(f.asides, replication.Aside{ID: id, Name: fmt.Sprintf("owner-%d", own.Generation), Generation: own.Generation, Since: f.now()})
		return
	}
	own.At, own.moved = own.moved, time.Time{}
	own.Number++
	f.copies[id] = own
}

// Origin returns nothing: the model does not remember which copy a volume has gone on from.
func (f *Folders) Origin(string) (replication.Copy, error) { return replication.Copy{}, nil }

// Asides lists what earlier owners have left.
func (f *Folders) Asides() ([]replication.Aside, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.asides), nil
}

// RemoveAside forgets some of it.
func (f *Folders) RemoveAside(id, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asides = slices.DeleteFunc(f.asides, func(a replication.Aside) bool { return a.ID == id && a.Name == name })
	return nil
}
