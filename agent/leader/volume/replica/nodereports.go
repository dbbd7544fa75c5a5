package replica

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// reportTimeout is how long a new leader waits for all nodes' reports before it trusts the highest
// generation it has seen.
const reportTimeout = time.Minute

// nodeReports holds the nodes' latest reports in this term.
type nodeReports struct {
	mu sync.Mutex // guards all fields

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

func newNodeReports() *nodeReports {
	return &nodeReports{
		replicas: map[replicaKey]Report{},
		places:   map[string]Places{},
		absent:   map[string]map[absence]bool{},
		mirrors:  map[string]map[string]storage.MirrorCopy{},
		retired:  map[string]map[string][]storage.RetiredCopy{},
		orphans:  map[string]map[string]time.Time{},
		kept:     map[string]map[string]cleanupBasis{},
	}
}

// replica returns the latest report on the replica of a volume on a node.
func (r *nodeReports) replica(id, node string) (Report, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	report, ok := r.replicas[replicaKey{volume: id, node: node}]
	return report, ok
}

func (r *nodeReports) setReplicas(reports []Report) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, report := range reports {
		r.replicas[replicaKey{volume: report.Volume, node: report.Node}] = report
	}
}

// mirrorCopy returns a node's latest report on its copy of a mirrored volume.
func (r *nodeReports) mirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	report, ok := r.mirrors[node][id]
	return report, ok
}

// retiredCopies returns the former copies of a volume that a node keeps.
func (r *nodeReports) retiredCopies(node, id string) (copies []storage.RetiredCopy, reported bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	byVolume, reported := r.retired[node]
	return byVolume[id], reported
}

// member returns the latest report on a member of a mirrored volume. It ignores a report on another
// image on the member's node.
func (r *nodeReports) member(v *volume, member mirrorstate.Member) (storage.MirrorCopy, bool) {
	report, ok := r.mirrorCopy(member.Node, v.id())
	if !ok || report.Image != member.Image {
		return storage.MirrorCopy{}, false
	}
	return report, true
}

// primary returns the latest report on the primary of a volume, which must have a mirror record.
func (r *nodeReports) primary(v *volume) (storage.MirrorCopy, bool) {
	mirror := v.state.Mirror
	return r.member(v, mirror.Member(mirror.Primary))
}

// newestRecord returns the newest mirror record of a volume that one of the record's own members
// has reported.
func (r *nodeReports) newestRecord(id string) (newest mirrorstate.Record, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, node := range slices.Sorted(maps.Keys(r.mirrors)) {
		record := r.mirrors[node][id].Record
		if record.After(newest) && hasMemberOn(record, node) {
			newest = record
			found = true
		}
	}
	return newest, found
}

// forgetRemovedNodes drops the reports of nodes that have left the cluster. Otherwise a volume that
// was abandoned together with its node would be recreated from the node's last report.
func (c *Controller) forgetRemovedNodes() {
	c.reports.mu.Lock()
	defer c.reports.mu.Unlock()

	for name := range c.reports.places {
		if _, exists := c.term.Store.Get(nodeKey(name)); exists {
			continue
		}
		delete(c.reports.places, name)
		delete(c.reports.absent, name)
		delete(c.reports.mirrors, name)
		delete(c.reports.retired, name)
		delete(c.reports.orphans, name)
		delete(c.reports.kept, name)
	}
}

// reportsOverdue reports whether the leader has stopped waiting for the nodes' first reports.
func (p *pass) reportsOverdue() bool { return time.Since(p.memory.start) > reportTimeout }

// allPlacesReported reports whether every ready node has reported its disk, or reportTimeout has
// passed. The caller holds p.reports.mu.
func (p *pass) allPlacesReported() bool {
	for name, n := range p.nodes {
		if _, reported := p.reports.places[name]; n.ready && !reported {
			return p.reportsOverdue()
		}
	}
	return true
}

// allMirrorsReported is like allPlacesReported, for the copies of mirrored volumes. The caller must
// not hold p.reports.mu.
func (p *pass) allMirrorsReported() bool {
	p.reports.mu.Lock()
	defer p.reports.mu.Unlock()

	for name, n := range p.nodes {
		if _, reported := p.reports.mirrors[name]; n.ready && !reported {
			return p.reportsOverdue()
		}
	}
	return true
}
