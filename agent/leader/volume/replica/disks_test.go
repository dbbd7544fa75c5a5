package replica_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// disks simulates the volume data on the hosts of a World. Each running Pod writes a numbered line
// to its volume ten times a second, and replicas are sent as the leader assigns them.
type disks struct {
	*leadertest.World
	mu     sync.Mutex
	byNode map[string]*disk
	line   int // last line written

	violations []string
}

// A disk is the disk of one host.
type disk struct {
	own, copies     map[string]*volumeDir // by volume ID
	quarantined     []storage.QuarantinedData
	quarantinedDirs map[string]*volumeDir // quarantined data, by ID

	refusesToStart bool // a Pod without its data fails to start instead of being a violation

	pods           []*corev1.Pod // as last seen by its agent
	lastContact    time.Time
	cutOff         atomic.Bool // running but unreachable
	lastReplicated time.Time
	lastInventory  time.Time // time of the last inventory report

	// Rows are decoded only when they change, not on every tick.
	podRows []*state.Row // rows that pods was decoded from
	nodeRow *state.Row   // row that volumes was decoded from
	volumes map[string]storage.NodeVolume
}

// A volumeDir is one version of a volume.
type volumeDir struct {
	generation int64
	lines      []int
	at         time.Time
	moved      bool
}

func (f *volumeDir) copy() *volumeDir {
	out := *f
	out.lines = slices.Clone(f.lines)
	return &out
}

// withDisks runs a test in a World with simulated disks, and checks that no volume ever had two
// writers.
func withDisks(t *testing.T, names []string, test func(*disks)) {
	t.Helper()
	leadertest.Run(t, names, func(w *leadertest.World) {
		d := &disks{World: w, byNode: map[string]*disk{}}
		for _, name := range names {
			d.byNode[name] = &disk{own: map[string]*volumeDir{}, copies: map[string]*volumeDir{}, quarantinedDirs: map[string]*volumeDir{}}
		}
		stop := make(chan struct{})
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Millisecond):
					d.tick()
				}
			}
		}()
		defer func() { // also after Fatal
			close(stop)
			<-stopped
			for _, text := range d.violations {
				t.Error(text)
			}
		}()
		test(d)
	})
}

func (d *disks) tick() {
	writers := map[string]string{}
	d.mu.Lock()
	byNode := maps.Clone(d.byNode)
	d.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(byNode)) {
		power, agent := d.NodeState(name) // a disk may exist before its node joins
		disk := byNode[name]
		if !power && !disk.cutOff.Load() {
			continue
		}
		if power && agent {
			disk.lastContact = time.Now()
			if rows := d.Store.List(object.KindPod, "", object.NodeIndex(name)); !slices.Equal(rows, disk.podRows) {
				disk.podRows = rows
				disk.pods = nil
				for _, row := range rows {
					disk.pods = append(disk.pods, leadertest.Decode[corev1.Pod](d.World, row))
				}
			}
		}
		d.mu.Lock()
		d.write(name, disk, writers)
		d.mu.Unlock()
		if power && agent {
			d.send(name, disk)
		}
	}
}

// write appends a line for each running Pod on a host.
func (d *disks) write(name string, disk *disk, writers map[string]string) {
	for _, pod := range disk.pods {
		if pod.Status.Phase != corev1.PodRunning || core.Leased(pod.Annotations) && time.Since(disk.lastContact) >= lease.Kill {
			continue
		}
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim == nil {
				continue
			}
			bound, err := core.PodVolumeOf(pod, v.PersistentVolumeClaim.ClaimName)
			if err != nil {
				d.violations = append(d.violations, err.Error())
				continue
			}
			f := d.mount(name, disk, bound)
			if f == nil && disk.refusesToStart {
				continue
			}
			if f == nil {
				d.violations = append(d.violations, fmt.Sprintf("%s: pod %s runs on %s without its data", time.Now(), pod.Name, name))
				continue
			}
			if other := writers[bound.ID]; other != "" && other != name {
				d.violations = append(d.violations, fmt.Sprintf("%s: %s and %s write to %s", time.Now(), other, name, bound.ID))
			}
			writers[bound.ID] = name
			d.line++
			f.lines = append(f.lines, d.line)
			f.moved = false
		}
	}
}

// mount returns the directory for a Pod, following the logic of runtime/volume.
func (d *disks) mount(name string, disk *disk, bound core.PodVolume) *volumeDir {
	if f := disk.own[bound.ID]; f != nil && f.generation >= bound.Generation {
		return f
	}
	if f := disk.quarantinedDirs[bound.ID]; f != nil && bound.Quarantined != "" {
		disk.quarantined = slices.DeleteFunc(disk.quarantined, func(a storage.QuarantinedData) bool { return a.ID == bound.ID })
		delete(disk.quarantinedDirs, bound.ID)
		f.generation = bound.Generation
		disk.own[bound.ID] = f
		return f
	}
	if c := disk.copies[bound.ID]; c != nil && c.generation < bound.Generation {
		disk.yield(name, bound.ID, bound.Generation)
		delete(disk.copies, bound.ID)
		c.generation = bound.Generation
		disk.own[bound.ID] = c
		return c
	}
	if disk.own[bound.ID] == nil && bound.New {
		disk.own[bound.ID] = &volumeDir{generation: max(1, bound.Generation)}
	}
	return disk.own[bound.ID]
}

// yield releases a volume that now has a later owner. The data becomes a replica or is quarantined.
func (disk *disk) yield(name, id string, generation int64) {
	f := disk.own[id]
	if f == nil || f.generation >= generation {
		return
	}
	delete(disk.own, id)
	if f.moved {
		disk.copies[id] = f
		return
	}
	disk.quarantinedDirs[id] = f
	disk.quarantined = append(disk.quarantined, storage.QuarantinedData{ID: id, Node: name, Name: fmt.Sprintf("owner-%d", f.generation), Generation: f.generation, Since: time.Now().UTC().Truncate(time.Second)})
}

// send replicates a host's volumes, and reports the results and its inventory to the leader.
func (d *disks) send(name string, disk *disk) {
	row, ok := d.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return
	}
	if typed, ok := d.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: name}); ok {
		row = typed
	}
	if row != disk.nodeRow {
		disk.nodeRow = row
		disk.volumes = d.AssignmentOf(name).Volumes
	}
	volumes := disk.volumes
	every := 5 * time.Minute
	for _, v := range volumes {
		if v.Move != nil {
			every = time.Second
		}
	}
	if time.Since(disk.lastReplicated) >= every {
		disk.lastReplicated = time.Now()
		var reports []reports.Report
		for _, id := range slices.Sorted(maps.Keys(volumes)) {
			reports = append(reports, d.replicate(disk, id, volumes[id])...)
		}
		if len(reports) > 0 {
			ctx, cancel := context.WithTimeout(d.Ctx, 2*time.Second) // the leader may have changed
			_ = d.Leader().ReportVolumes(ctx, name, reports)         // retried later
			cancel()
		}
	}
	if time.Since(disk.lastInventory) < 10*time.Second {
		return
	}
	places := reports.Places{Own: map[string]int64{}, Quarantined: slices.Clone(disk.quarantined)}
	places.Inventory = &reports.Inventory{Replicas: slices.Collect(maps.Keys(disk.copies))}
	for id, f := range disk.own {
		places.Own[id] = f.generation
	}
	others, err := d.Leader().PlaceVolumes(name, places)
	if err != nil {
		return
	}
	disk.lastInventory = time.Now()
	for id, generation := range others {
		if !slices.ContainsFunc(disk.pods, func(p *corev1.Pod) bool { return core.UsesVolume(p, id) }) {
			disk.yield(name, id, generation)
		}
	}
}

// replicate updates the replicas of one volume.
func (d *disks) replicate(disk *disk, id string, v storage.NodeVolume) (out []reports.Report) {
	if v.Owner != "" {
		return nil
	}
	d.mu.Lock()
	own := d.mount("", disk, core.PodVolume{ID: id, Generation: v.Generation, Quarantined: v.Quarantined}) // as Adopt does
	d.mu.Unlock()
	stopped := v.Move != nil && v.Move.Stopping && !slices.ContainsFunc(disk.pods, func(p *corev1.Pod) bool { return core.UsesVolume(p, id) })
	for _, to := range v.Replicas {
		r := reports.Report{Volume: id, Generation: v.Generation, Node: to}
		if v.Move != nil {
			r.Move = v.Move.Since
			r.Stopped = stopped && v.Move.To == to
		}
		if own == nil {
			if r.Stopped {
				out = append(out, r)
			}
			continue
		}
		power, agent := d.NodeState(to)
		up := power && agent
		d.mu.Lock()
		switch {
		case own.generation != v.Generation:
			r.Problem = "data belongs to another owner"
			r.Stopped = false
		case !up, d.byNode[to].own[id] != nil:
			r.Problem = "node " + to + " rejected the replica"
			r.Stopped = false
		default:
			c := own.copy()
			c.at = time.Now()
			d.byNode[to].copies[id] = c
			r.At = c.at
			r.Bytes = int64(len(c.lines))
			r.Sent = 1
			own.moved = r.Stopped
		}
		d.mu.Unlock()
		out = append(out, r)
	}
	return out
}

// lines returns the content of a claim's volume on its owner.
func (d *disks) lines(claim string) []int {
	d.T.Helper()
	v := d.VolumeOf(claim)
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.byNode[storage.VolumeNode(v)].own[v.Name]
	if f == nil {
		d.T.Fatalf("node %s does not have the data of %s", storage.VolumeNode(v), claim)
	}
	return slices.Clone(f.lines)
}

// isolate disconnects a host but leaves it running.
func (d *disks) isolate(name string) {
	d.mu.Lock()
	d.byNode[name].cutOff.Store(true)
	d.mu.Unlock()
	d.PowerOff(name)
}

// reconnect restores a host that was isolated or powered off.
func (d *disks) reconnect(name string) {
	d.mu.Lock()
	d.byNode[name].cutOff.Store(false)
	d.mu.Unlock()
	d.Restore(name)
}
