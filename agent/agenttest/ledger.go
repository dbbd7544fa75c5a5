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

// writeEvery is how often each Pod with data writes to it.
const writeEvery = 100 * time.Millisecond

// A ledger knows every write to a volume that was acknowledged, and what the cluster has said of the
// volume's copies, so that it can tell whether a Pod finds what it has to.
type ledger struct {
	trace *trace

	mu      sync.Mutex
	volumes map[string]*account // by ID
	turn    int
	index   uint64 // of the log, up to which it has heard what the cluster says
}

// An account is of one volume.
type account struct {
	last int64           // number of the last write
	data volumetest.Data // that has to be there
	// abandoned has what data was before each failover that lost writes.
	abandoned []volumetest.Data
	snapshots []snapshot // taken for backups
	// moments is what copies have, by the moment that is told of them. Of two that are told to be
	// of one moment, as clocks jump, it is the one that has less.
	moments map[int64]volumetest.Data
	said    map[int64]saying // by generation

	turn       int // when it was last written to, by whom, and as which generation
	by         string
	generation int64
}

// A saying is what the cluster has last said of a volume while it had a generation.
type saying struct {
	owner  string
	there  bool                 // the owner is ready and has the data
	copies map[string]time.Time // by node
	move   storage.VolumeMove
}

func newLedger(events *trace) *ledger {
	return &ledger{trace: events, volumes: map[string]*account{}}
}

func (l *ledger) account(id string) *account {
	a := l.volumes[id]
	if a == nil {
		a = &account{moments: map[int64]volumetest.Data{}, said: map[int64]saying{}}
		l.volumes[id] = a
	}
	return a
}

// sealed hears what a copy has.
func (l *ledger) sealed(id string, at time.Time, data volumetest.Data) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.account(id)
	if old, known := a.moments[at.UnixMilli()]; !known || data.Begins(old) {
		a.moments[at.UnixMilli()] = data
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
	a := l.account(id)
	a.snapshots = append(a.snapshots, snapshot{at.UnixMilli(), data})
}

// checkRestored returns an error unless data is a prefix of the acknowledged writes, and is what
// the volume had at the time that its backup is listed with.
func (l *ledger) checkRestored(id string, unixMilli int64, data volumetest.Data) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.account(id)
	if !data.Begins(a.data) && !slices.ContainsFunc(a.abandoned, data.Begins) {
		return fmt.Errorf("it has %s, which is not a prefix of %s or of %v", data, a.data, a.abandoned)
	}
	if !slices.ContainsFunc(a.snapshots, func(s snapshot) bool { return s.unixMilli == unixMilli && slices.Equal(s.data, data) }) {
		return fmt.Errorf("it has %s, which the volume did not have at %s", data, time.UnixMilli(unixMilli).UTC())
	}
	return nil
}

// follow hears all that one copy of the log says of volumes and their nodes, until ctx ends: a node may be lost for
// a moment only.
func (l *ledger) follow(ctx context.Context, store *state.Store) {
	changed := store.Changed(state.Selector{Kind: object.KindPersistentVolume}, state.Selector{Kind: object.KindVolumeState}, state.Selector{Kind: object.KindNode})
	defer changed.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed.C():
			l.hear(store)
		}
	}
}

// hear notes what the cluster says of its volumes.
func (l *ledger) hear(store *state.Store) {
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
			volumes, nodes = volumesIn(v), v.List(object.KindNode, "", "")
		}
	})
	ready := map[string]bool{}
	for _, row := range nodes {
		if n, err := read[corev1.Node](row); err == nil {
			ready[n.Name] = core.NodeCondition(n, corev1.NodeReady).Status == corev1.ConditionTrue
		}
	}
	for _, v := range volumes {
		l.note(v, ready)
	}
}

// note takes what is said of one volume. It is called with mu held.
func (l *ledger) note(full volumeWithState, ready map[string]bool) {
	v := full.PersistentVolume
	said := saying{owner: storage.VolumeNode(v), there: ready[storage.VolumeNode(v)] && !full.state.Missing(), copies: map[string]time.Time{}}
	for _, c := range full.state.Copies {
		said.copies[c.Node] = c.At
	}
	if move := full.state.Move; move != nil {
		said.move = storage.VolumeMove{To: move.To, Stopping: move.Stopping}
	}
	a, generation := l.account(v.Name), storage.VolumeGeneration(v)
	if before, known := a.said[generation-1]; known && a.said[generation].owner == "" {
		before.there = before.there && ready[before.owner] // it may have been lost since
		a.said[generation-1] = before
	}
	if old := a.said[generation]; old.owner != said.owner || old.there != said.there || old.move != said.move {
		l.trace.add("DATA", "%s %s: generation %d on %s, which is there: %t; it goes to %q, its Pods stop: %t; copies: %v",
			v.Spec.ClaimRef.Name, v.Name, generation, said.owner, said.there, said.move.To, said.move.Stopping, said.copies)
	}
	a.said[generation] = said
}

// write takes the next write of a Pod on a machine, whose volume has had some data before. It says
// what is wrong with that, and with who writes.
func (l *ledger) write(machine, pod, id string, generation int64, had volumetest.Data) (number int64, wrong string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.account(id)
	if a.turn == l.turn && a.by != pod {
		wrong = fmt.Sprintf("volume %s has two writers: pod %s, and pod %s on %s", id, a.by, pod, machine)
	} else if !slices.Equal(had, a.data) {
		if why := a.lost(generation, had); why != "" {
			wrong = fmt.Sprintf("pod %s on %s writes to volume %s of generation %d, which has %s and not %s: %s", pod, machine, id, generation, had, a.data, why)
		}
		a.abandoned, a.data = append(a.abandoned, a.data), had
	}
	a.turn, a.by, a.generation = l.turn, pod, generation
	a.last++
	a.data = a.data.With(a.last)
	return a.last, wrong
}

// lost says why a volume must not have what it has instead of all that was acknowledged; empty if it
// may: since the last write its work went on from a copy, as its owner was lost, and the copy is no
// older than was said.
func (a *account) lost(generation int64, has volumetest.Data) string {
	if !has.Begins(a.data) {
		return "it was written over by an earlier owner"
	}
	why := "acknowledged writes are gone, and it has had no other owner"
	for g := a.generation; g < generation; g++ {
		before, after := a.said[g], a.said[g+1]
		at := before.copies[after.owner]
		switch told := a.moments[at.UnixMilli()]; {
		case before.there:
			why = "acknowledged writes are gone, and its owner " + before.owner + " was there"
		case at.IsZero():
			why = "acknowledged writes are gone, and nobody has told of a copy on " + after.owner
		case !told.Begins(has):
			return fmt.Sprintf("the copy was told to be of %s, when there was %s", at, told)
		default:
			return ""
		}
	}
	return why
}

// writeData has every Pod with data write to it, until ctx ends.
func (c *Cluster) writeData(ctx context.Context) {
	ticker := time.NewTicker(writeEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		c.data.hear(c.stores.best())
		c.data.mu.Lock()
		c.data.turn++
		c.data.mu.Unlock()
		for _, m := range c.machines {
			m.writeData()
		}
	}
}

func (m *Machine) writeData() {
	for _, s := range m.running() {
		spec, _ := m.driver.Spec(s.ID)
		if !strings.HasPrefix(spec.Sandbox.Name, stateful+"-") || m.driver.Frozen(s.ID.Pod) {
			continue
		}
		// Each write goes to all of the Pod's volumes at once, so they must be equally long.
		length := int64(-1)
		m.volumes.Write(s.ID.Pod, func(id string, generation int64, had volumetest.Data) int64 {
			if length >= 0 && length != had.Len() {
				m.cluster.fail("the volumes of pod %s are from different times: they have %d and %d writes", spec.Sandbox.Name, length, had.Len())
			}
			length = had.Len()
			number, wrong := m.cluster.data.write(m.Name, spec.Sandbox.Name+" "+s.ID.Pod, id, generation, had)
			if wrong != "" {
				m.cluster.fail("%s", wrong)
			}
			return number
		})
	}
}

// volumesSettled says "" once no volume is on its way any more.
func volumesSettled(store *state.Store) string {
	for _, v := range allVolumes(store) {
		if move := v.state.Move; move != nil {
			return fmt.Sprintf("the data of %s is on its way from %s, by %+v", v.Spec.ClaimRef.Name, storage.VolumeNode(v.PersistentVolume), move)
		}
	}
	return ""
}
