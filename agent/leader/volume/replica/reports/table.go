package reports

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Timeout is how long a new leader waits for all nodes' reports before it trusts the highest
// generation it has seen.
const Timeout = time.Minute

// Table holds the nodes' latest reports in this term.
type Table struct {
	start time.Time // of the term

	mu sync.Mutex // guards the other fields

	replicas map[replicaKey]Report

	// The remaining maps are keyed by node. A report replaces the node's entry and never modifies
	// it, so an entry can still be read after mu is released.

	places map[string]Places
	// absent holds the data that was missing from each node's last report. The value is true if the
	// data was also missing from the report before.
	absent map[string]map[absence]bool
	// mirrors holds each node's copies of mirrored volumes, by volume ID.
	mirrors map[string]map[string]storage.MirrorCopy
	// retired holds each node's retired copies, by volume ID.
	retired map[string]map[string][]storage.RetiredCopy
	// orphans records since when each of those copies has had no PersistentVolume.
	orphans map[string]map[string]time.Time
	// kept holds the basis on which a copy and all its snapshots were found to be needed, by volume ID.
	kept map[string]map[string]cleanupBasis
}

// A replicaKey identifies a replica of a volume.
type replicaKey struct{ volume, node string }

// NewTable returns a table without reports.
func NewTable() *Table {
	return &Table{
		start:    time.Now(),
		replicas: map[replicaKey]Report{},
		places:   map[string]Places{},
		absent:   map[string]map[absence]bool{},
		mirrors:  map[string]map[string]storage.MirrorCopy{},
		retired:  map[string]map[string][]storage.RetiredCopy{},
		orphans:  map[string]map[string]time.Time{},
		kept:     map[string]map[string]cleanupBasis{},
	}
}

// Replica returns the latest report on the replica of a volume on a node.
func (r *Table) Replica(id, node string) (Report, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	report, ok := r.replicas[replicaKey{volume: id, node: node}]
	return report, ok
}

// SetReplicas records reports on replicas that have been committed.
func (r *Table) SetReplicas(reports []Report) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, report := range reports {
		r.replicas[replicaKey{volume: report.Volume, node: report.Node}] = report
	}
}

// MirrorCopy returns a node's latest report on its copy of a mirrored volume.
func (r *Table) MirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	report, ok := r.mirrors[node][id]
	return report, ok
}

// RetiredCopies returns the former copies of a volume that a node keeps.
func (r *Table) RetiredCopies(node, id string) (copies []storage.RetiredCopy, reported bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	byVolume, reported := r.retired[node]
	return byVolume[id], reported
}

// Member returns the latest report on a member of a mirrored volume. It ignores a report on another
// image on the member's node.
func (r *Table) Member(v *model.Volume, member mirrorstate.Member) (storage.MirrorCopy, bool) {
	report, ok := r.MirrorCopy(member.Node, v.ID())
	if !ok || report.Image != member.Image {
		return storage.MirrorCopy{}, false
	}
	return report, true
}

// Primary returns the latest report on the primary of a volume, which must have a mirror record.
func (r *Table) Primary(v *model.Volume) (storage.MirrorCopy, bool) {
	mirror := v.State.Mirror
	return r.Member(v, mirror.Member(mirror.Primary))
}

// NewestRecord returns the newest mirror record of a volume that one of the record's own members
// has reported.
func (r *Table) NewestRecord(id string) (newest mirrorstate.Record, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, node := range slices.Sorted(maps.Keys(r.mirrors)) {
		record := r.mirrors[node][id].Record
		if record.After(newest) && model.HasMemberOn(record, node) {
			newest = record
			found = true
		}
	}
	return newest, found
}

// ForgetRemovedNodes drops the reports of nodes that have left the cluster. Otherwise a volume that
// was abandoned together with its node would be recreated from the node's last report.
func (r *Receiver) ForgetRemovedNodes() {
	r.Table.mu.Lock()
	defer r.Table.mu.Unlock()

	for name := range r.Table.places {
		if _, exists := r.Volumes.Store.Get(model.NodeKey(name)); exists {
			continue
		}
		delete(r.Table.places, name)
		delete(r.Table.absent, name)
		delete(r.Table.mirrors, name)
		delete(r.Table.retired, name)
		delete(r.Table.orphans, name)
		delete(r.Table.kept, name)
	}
}

// Overdue reports whether the leader has stopped waiting for the nodes' first reports. It takes no lock.
func (r *Table) Overdue() bool { return time.Since(r.start) > Timeout }

// Disks holds the latest reports on the nodes' disks, by node. The caller must not modify it.
type Disks struct {
	Places  map[string]Places
	Mirrors map[string]map[string]storage.MirrorCopy // by volume ID
	absent  map[string]map[absence]bool
}

// LockDisks returns the reports on all disks. No report arrives until the caller has called unlock,
// and until then it must call no other method of the table.
func (r *Table) LockDisks() (disks Disks, unlock func()) {
	r.mu.Lock()
	return Disks{Places: r.places, Mirrors: r.mirrors, absent: r.absent}, r.mu.Unlock
}

// An Absence says how often data that a node should have was missing from its latest reports.
type Absence struct {
	Once  bool // from the last report
	Twice bool // from the last two reports
}

// AbsenceOf returns whether the store expects data of v on a node, and whether the node lacks it.
func (d Disks) AbsenceOf(v *model.Volume, node string) (missing Absence, expected bool) {
	key, expected := expectedOn(v, node)
	twice, once := d.absent[node][key]
	return Absence{Once: once, Twice: twice}, expected
}

// CopyMirrorsFrom replaces the reports on mirrored volumes with those of another table.
func (r *Table) CopyMirrorsFrom(other *Table) {
	other.mu.Lock()
	mirrors := maps.Clone(other.mirrors) // a report replaces the inner map
	other.mu.Unlock()

	r.mu.Lock()
	defer r.mu.Unlock()
	r.mirrors = mirrors
}

// PollInterval is how often a waiting step checks whether all nodes have reported.
const PollInterval = 5 * time.Second
