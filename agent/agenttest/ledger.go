package agenttest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// writeInterval is how often each stateful Pod writes to its volumes.
const writeInterval = 100 * time.Millisecond

// A ledger records every acknowledged write to a volume, and the state that the cluster reports for
// the volume's replicas. The checks use it to verify that a Pod sees the expected data.
type ledger struct {
	trace *trace

	mu      sync.Mutex
	volumes map[string]*volumeRecord // by ID
	round   int
	index   uint64 // highest store index observed
}

// A volumeRecord is the ledger's state for one volume.
type volumeRecord struct {
	last int64           // sequence number of the last write
	data volumetest.Data // expected contents
	// abandoned holds the contents before each failover that lost writes.
	abandoned []volumetest.Data
	snapshots []snapshot // taken for backups
	// replicaData holds the contents of replicas by their reported time. If a clock jump gives two
	// replicas the same time, the one with fewer writes is kept.
	replicaData map[int64]volumetest.Data
	reports     map[int64]volumeReport // by generation

	round      int // round, Pod and generation of the last write
	writer     string
	generation int64
}

// A volumeReport is the last state that the cluster reported for one generation of a volume.
type volumeReport struct {
	owner     string
	available bool                 // the owner is ready and has the data
	replicas  map[string]time.Time // by node
	move      storage.VolumeMove
}

func newLedger(events *trace) *ledger {
	return &ledger{trace: events, volumes: map[string]*volumeRecord{}}
}

func (l *ledger) record(id string) *volumeRecord {
	rec := l.volumes[id]
	if rec == nil {
		rec = &volumeRecord{replicaData: map[int64]volumetest.Data{}, reports: map[int64]volumeReport{}}
		l.volumes[id] = rec
	}
	return rec
}

// recordReplica records the contents of a completed replica.
func (l *ledger) recordReplica(id string, at time.Time, data volumetest.Data) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rec := l.record(id)
	if old, known := rec.replicaData[at.UnixMilli()]; !known || data.IsPrefixOf(old) {
		rec.replicaData[at.UnixMilli()] = data
	}
}

// A snapshot is the data that a backup has read from a volume.
type snapshot struct {
	unixMilli int64
	data      volumetest.Data
}

func (l *ledger) addSnapshot(id string, at time.Time, data volumetest.Data) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rec := l.record(id)
	rec.snapshots = append(rec.snapshots, snapshot{at.UnixMilli(), data})
}

// checkRestored returns an error unless data is a prefix of the acknowledged writes and equals the
// volume's contents at unixMilli, the time that is listed for the backup.
func (l *ledger) checkRestored(id string, unixMilli int64, data volumetest.Data) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	rec := l.record(id)
	if !data.IsPrefixOf(rec.data) && !slices.ContainsFunc(rec.abandoned, data.IsPrefixOf) {
		return fmt.Errorf("the restored data %s is not a prefix of the current contents %s or of the abandoned contents %v", data, rec.data, rec.abandoned)
	}
	if !slices.ContainsFunc(rec.snapshots, func(s snapshot) bool { return s.unixMilli == unixMilli && slices.Equal(s.data, data) }) {
		return fmt.Errorf("the restored data %s is not what the volume contained at %s", data, time.UnixMilli(unixMilli).UTC())
	}
	return nil
}

// follow records every change to volumes and nodes in a store until ctx is canceled. Polling could
// miss a node that is lost only briefly.
func (l *ledger) follow(ctx context.Context, store *state.Store) {
	changed := store.Changed(state.Selector{Kind: object.KindPersistentVolume}, state.Selector{Kind: object.KindVolumeState}, state.Selector{Kind: object.KindNode})
	defer changed.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed.C():
			l.observe(store)
		}
	}
}

// observe records the current state of all volumes.
func (l *ledger) observe(store *state.Store) {
	if store == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var nodes []*state.Row
	var volumes []volumeWithState
	store.Read(func(v state.View) {
		if v.Index() > l.index {
			l.index = v.Index()
			volumes = volumesIn(v)
			nodes = v.List(object.KindNode, "", "")
		}
	})
	ready := map[string]bool{}
	for _, row := range nodes {
		if n, err := read[corev1.Node](row); err == nil {
			ready[n.Name] = core.NodeCondition(n, corev1.NodeReady).Status == corev1.ConditionTrue
		}
	}
	for _, v := range volumes {
		l.observeVolume(v, ready)
	}
}

// observeVolume records the state of one volume. l.mu must be held.
func (l *ledger) observeVolume(full volumeWithState, ready map[string]bool) {
	v := full.PersistentVolume
	report := volumeReport{owner: storage.VolumeNode(v), available: ready[storage.VolumeNode(v)] && !full.state.Missing(), replicas: map[string]time.Time{}}
	for _, c := range full.state.Replicas {
		report.replicas[c.Node] = c.At
	}
	if move := full.state.Move; move != nil {
		report.move = storage.VolumeMove{To: move.To, Stopping: move.Stopping}
	}
	rec := l.record(v.Name)
	generation := storage.OwnershipOf(v).Generation
	if before, known := rec.reports[generation-1]; known && rec.reports[generation].owner == "" {
		before.available = before.available && ready[before.owner] // the owner may have been lost since
		rec.reports[generation-1] = before
	}
	if old := rec.reports[generation]; old.owner != report.owner || old.available != report.available || old.move != report.move {
		l.trace.add("DATA", "%s %s: generation %d on %s, available: %t; moving to %q, stopping Pods: %t; replicas: %v",
			v.Spec.ClaimRef.Name, v.Name, generation, report.owner, report.available, report.move.To, report.move.Stopping, report.replicas)
	}
	rec.reports[generation] = report
}

// write records a Pod's next write to a volume whose current contents are given. It returns the
// write's sequence number. problem is not empty if the contents are wrong or the volume has a
// second writer.
func (l *ledger) write(machine, pod, id string, generation int64, current volumetest.Data) (number int64, problem string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rec := l.record(id)
	if rec.round == l.round && rec.writer != pod {
		problem = fmt.Sprintf("volume %s has two writers: Pod %s, and Pod %s on %s", id, rec.writer, pod, machine)
	} else if !slices.Equal(current, rec.data) {
		if reason := rec.checkLoss(generation, current); reason != "" {
			problem = fmt.Sprintf("Pod %s on %s writes to volume %s of generation %d: got contents %s, want %s: %s", pod, machine, id, generation, current, rec.data, reason)
		}
		rec.abandoned = append(rec.abandoned, rec.data)
		rec.data = current
	}
	rec.round = l.round
	rec.writer = pod
	rec.generation = generation
	rec.last++
	rec.data = rec.data.With(rec.last)
	return rec.last, problem
}

// checkLoss is called when a volume's contents differ from the acknowledged writes. It returns ""
// if the loss is allowed: since the last write, the owner was lost and the volume failed over to a
// replica that is at least as recent as reported. Otherwise it describes the violation.
func (rec *volumeRecord) checkLoss(generation int64, got volumetest.Data) string {
	if !got.IsPrefixOf(rec.data) {
		return "the volume was overwritten by an earlier owner"
	}
	reason := "acknowledged writes were lost without a change of owner"
	for g := rec.generation; g < generation; g++ {
		before, after := rec.reports[g], rec.reports[g+1]
		at := before.replicas[after.owner]
		switch reported := rec.replicaData[at.UnixMilli()]; {
		case before.available:
			reason = "acknowledged writes were lost although the owner " + before.owner + " was available"
		case at.IsZero():
			reason = "acknowledged writes were lost and no replica was reported on " + after.owner
		case !reported.IsPrefixOf(got):
			return fmt.Sprintf("the replica was reported to be from %s, when the volume had %s", at, reported)
		default:
			return ""
		}
	}
	return reason
}

// writeData makes every stateful Pod write to its volumes until ctx is canceled.
func (c *Cluster) writeData(ctx context.Context) {
	ticker := time.NewTicker(writeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		c.data.observe(c.stores.latest())
		c.data.mu.Lock()
		c.data.round++
		c.data.mu.Unlock()
		for _, m := range c.machines {
			m.writeData()
		}
	}
}

func (m *Machine) writeData() {
	m.erasing.Lock()
	defer m.erasing.Unlock()

	for _, s := range m.running() {
		spec, _ := m.driver.Spec(s.ID)
		if !strings.HasPrefix(spec.Sandbox.Name, stateful+"-") || m.driver.Frozen(s.ID.Pod) {
			continue
		}
		// Each write goes to all of the Pod's volumes at once, so all must have the same number of
		// writes.
		length := int64(-1)
		m.volumes.Write(s.ID.Pod, func(id string, generation int64, current volumetest.Data) int64 {
			if length >= 0 && length != current.Len() {
				m.cluster.fail("the volumes of Pod %s are from different times: they have %d and %d writes", spec.Sandbox.Name, length, current.Len())
			}
			length = current.Len()
			number, problem := m.cluster.data.write(m.Name, spec.Sandbox.Name+" "+s.ID.Pod, id, generation, current)
			if problem != "" {
				m.cluster.fail("%s", problem)
			}
			return number
		})
	}
}

// volumesSettled returns "" once no volume is being moved.
func volumesSettled(store *state.Store) string {
	for _, v := range allVolumes(store) {
		if move := v.state.Move; move != nil {
			return fmt.Sprintf("%s is being moved from %s: %+v", v.Spec.ClaimRef.Name, storage.VolumeNode(v.PersistentVolume), move)
		}
	}
	return ""
}
