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

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// Disks are what the machines of a world have of volumes. Each Pod that runs writes a numbered
// line into its volume ten times a second; copies are made as the leader says.
type disks struct {
	*leadertest.World
	mu   sync.Mutex
	of   map[string]*disk
	line int // the last that was written

	wrong []string
}

// A disk is that of one machine.
type disk struct {
	own, copies map[string]*folder // by ID of the volume
	asides      []storage.VolumeAside
	left        map[string]*folder // of asides, by ID

	refusesToStart bool // a Pod without its data does not start, which is no error of the leader

	pods    []*corev1.Pod // as its agent last heard
	heard   time.Time
	cutOff  atomic.Bool // it runs on, and nobody reaches it
	copied  time.Time
	counted time.Time // when the leader was last told what is here

	// Rows are decoded only when they change, not on every tick.
	podRows []*state.Row // the source of pods
	nodeRow *state.Row   // the source of volumes
	volumes map[string]storage.NodeVolume
}

// A folder is one version of a volume.
type folder struct {
	generation int64
	lines      []int
	at         time.Time
	moved      bool
}

func (f *folder) copy() *folder {
	out := *f
	out.lines = slices.Clone(f.lines)
	return &out
}

// withDisks runs a test in a world whose machines have disks. In the end no volume has had two
// writers at a time.
func withDisks(t *testing.T, names []string, test func(*disks)) {
	t.Helper()
	leadertest.Run(t, names, func(w *leadertest.World) {
		d := &disks{World: w, of: map[string]*disk{}}
		for _, name := range names {
			d.of[name] = &disk{own: map[string]*folder{}, copies: map[string]*folder{}, left: map[string]*folder{}}
		}
		stop, stopped := make(chan struct{}), make(chan struct{})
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
		test(d)
		close(stop)
		<-stopped
		for _, text := range d.wrong {
			t.Error(text)
		}
	})
}

func (d *disks) tick() {
	writers := map[string]string{}
	d.mu.Lock()
	of := maps.Clone(d.of)
	d.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(of)) {
		power, agent := d.NodeState(name) // a disk may exist before its node joins
		disk := of[name]
		if !power && !disk.cutOff.Load() {
			continue
		}
		if power && agent {
			disk.heard = time.Now()
			if rows := d.Store.List(object.KindPod, "", object.NodeIndex(name)); !slices.Equal(rows, disk.podRows) {
				disk.podRows, disk.pods = rows, nil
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

// write has the Pods of a machine write.
func (d *disks) write(name string, disk *disk, writers map[string]string) {
	for _, pod := range disk.pods {
		if pod.Status.Phase != corev1.PodRunning || core.Leased(pod.Annotations) && time.Since(disk.heard) >= lease.Kill {
			continue
		}
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim == nil {
				continue
			}
			bound, err := core.PodVolumeOf(pod, v.PersistentVolumeClaim.ClaimName)
			if err != nil {
				d.wrong = append(d.wrong, err.Error())
				continue
			}
			f := d.mount(name, disk, bound)
			if f == nil && disk.refusesToStart {
				continue
			}
			if f == nil {
				d.wrong = append(d.wrong, fmt.Sprintf("%s: pod %s runs on %s without its data", time.Now(), pod.Name, name))
				continue
			}
			if other := writers[bound.ID]; other != "" && other != name {
				d.wrong = append(d.wrong, fmt.Sprintf("%s: %s and %s write to %s", time.Now(), other, name, bound.ID))
			}
			writers[bound.ID] = name
			d.line++
			f.lines, f.moved = append(f.lines, d.line), false
		}
	}
}

// mount returns the folder that a Pod gets, as runtime/volume has it.
func (d *disks) mount(name string, disk *disk, bound core.PodVolume) *folder {
	if f := disk.own[bound.ID]; f != nil && f.generation >= bound.Generation {
		return f
	}
	if f := disk.left[bound.ID]; f != nil && bound.Aside != "" {
		disk.asides = slices.DeleteFunc(disk.asides, func(a storage.VolumeAside) bool { return a.ID == bound.ID })
		delete(disk.left, bound.ID)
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
		disk.own[bound.ID] = &folder{generation: max(1, bound.Generation)}
	}
	return disk.own[bound.ID]
}

// yield gives way to a later owner.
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
	disk.left[id] = f
	disk.asides = append(disk.asides, storage.VolumeAside{ID: id, Node: name, Name: fmt.Sprintf("owner-%d", f.generation), Generation: f.generation, Since: time.Now().UTC().Truncate(time.Second)})
}

// send copies what a machine owns, and tells the leader of that and of what is on its disk.
func (d *disks) send(name string, disk *disk) {
	row, there := d.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !there {
		return
	}
	if typed, ok := d.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: name}); ok {
		row = typed
	}
	if row != disk.nodeRow {
		disk.nodeRow, disk.volumes = row, d.AssignmentOf(name).Volumes
	}
	volumes := disk.volumes
	every := 5 * time.Minute
	for _, v := range volumes {
		if v.Move != nil {
			every = time.Second
		}
	}
	if time.Since(disk.copied) >= every {
		disk.copied = time.Now()
		var reports []replica.Report
		for _, id := range slices.Sorted(maps.Keys(volumes)) {
			reports = append(reports, d.copyOne(disk, id, volumes[id])...)
		}
		if len(reports) > 0 {
			ctx, cancel := context.WithTimeout(d.Ctx, 2*time.Second) // who led may lead no more
			_ = d.Leader().ReportVolumes(ctx, name, reports)         // it is told again
			cancel()
		}
	}
	if time.Since(disk.counted) < 10*time.Second {
		return
	}
	has := replica.Places{Own: map[string]int64{}, Asides: slices.Clone(disk.asides)}
	has.Inventory = &replica.Inventory{Replicas: slices.Collect(maps.Keys(disk.copies))}
	for id, f := range disk.own {
		has.Own[id] = f.generation
	}
	others, err := d.Leader().PlaceVolumes(name, has)
	if err != nil {
		return
	}
	disk.counted = time.Now()
	for id, generation := range others {
		if !slices.ContainsFunc(disk.pods, func(p *corev1.Pod) bool { return core.UsesVolume(p, id) }) {
			disk.yield(name, id, generation)
		}
	}
}

// copyOne makes the copies of a volume.
func (d *disks) copyOne(disk *disk, id string, v storage.NodeVolume) (out []replica.Report) {
	if v.Owner != "" {
		return nil
	}
	d.mu.Lock()
	own := d.mount("", disk, core.PodVolume{ID: id, Generation: v.Generation, Aside: v.Aside}) // as Adopt does
	d.mu.Unlock()
	stopped := v.Move != nil && v.Move.Stopping && !slices.ContainsFunc(disk.pods, func(p *corev1.Pod) bool { return core.UsesVolume(p, id) })
	for _, to := range v.Copies {
		r := replica.Report{Volume: id, Generation: v.Generation, Node: to}
		if v.Move != nil {
			r.Move, r.Stopped = v.Move.Since, stopped && v.Move.To == to
		}
		if own == nil {
			if r.Stopped {
				out = append(out, r)
			}
			continue
		}
		power, agent := d.NodeState(to)
		there := power && agent
		d.mu.Lock()
		switch {
		case own.generation != v.Generation:
			r.Problem, r.Stopped = "there is data of another owner", false
		case !there, d.of[to].own[id] != nil:
			r.Problem, r.Stopped = "node "+to+" does not take it", false
		default:
			c := own.copy()
			c.at = time.Now()
			d.of[to].copies[id] = c
			r.At, r.Bytes, r.Sent = c.at, int64(len(c.lines)), 1
			own.moved = r.Stopped
		}
		d.mu.Unlock()
		out = append(out, r)
	}
	return out
}

// lines are those that the volume of a claim has where it is.
func (d *disks) lines(claim string) []int {
	d.T.Helper()
	v := d.VolumeOf(claim)
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.of[storage.VolumeNode(v)].own[v.Name]
	if f == nil {
		d.T.Fatalf("node %s does not have the data of %s", storage.VolumeNode(v), claim)
	}
	return slices.Clone(f.lines)
}

// isolate cuts a machine off, which runs on.
func (d *disks) isolate(name string) {
	d.mu.Lock()
	d.of[name].cutOff.Store(true)
	d.mu.Unlock()
	d.PowerOff(name)
}

// reconnect brings a machine back, cut off or without power.
func (d *disks) reconnect(name string) {
	d.mu.Lock()
	d.of[name].cutOff.Store(false)
	d.mu.Unlock()
	d.Restore(name)
}
