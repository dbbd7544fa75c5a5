// Package view holds the input of one pass of the volume controller: the nodes, the volumes and the
// nodes' reports. It answers questions about them, and requests nothing.
package view

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A View is the state of the cluster that a pass plans with. Its nodes and volumes are working
// copies, so each step sees the changes of the steps before it.
type View struct {
	*model.Reader

	Cache   *cache.Cache
	Reports *reports.Table
	Now     time.Time // wall time, for reported timestamps

	// Read fills these in.
	Nodes   map[string]*model.Node
	Volumes []*model.Volume

	updateDisks func()
}

// New returns a view without nodes or volumes.
func New(term *controller.Term, volumes *model.Reader, table *reports.Table) *View {
	return &View{Reader: volumes, Cache: term.Cache, Reports: table, Now: term.Now(), updateDisks: term.UpdateDisks}
}

// Read reads all nodes and all built-in volumes, and forms the consistency groups. The replicas of a
// mirrored volume are left to the caller, because they depend on how long its mirrors have failed.
func (w *View) Read() error {
	return w.read(w.Store.List(object.KindPersistentVolume, "", ""))
}

// ReadNamespace is like Read, but omits most volumes of other namespaces. The nodes' assignments
// cannot be derived from such a view.
func (w *View) ReadNamespace(namespace string) error {
	return w.read(w.VolumesPossiblyIn(namespace))
}

// VolumesPossiblyIn returns the PersistentVolumes that are not known to belong to another namespace.
func (w *View) VolumesPossiblyIn(namespace string) []*state.Row {
	all := w.Store.List(object.KindPersistentVolume, "", "")

	w.Cache.Lock()
	defer w.Cache.Unlock()

	var rows []*state.Row
	for _, row := range all {
		cached := w.Cache.Volumes[row.Key.Name]
		if cached == nil || cached.Claim.Namespace == "" || cached.Claim.Namespace == namespace {
			rows = append(rows, row)
		}
	}
	return rows
}

func (w *View) read(volumes []*state.Row) error {
	w.readNodes()

	for _, row := range volumes {
		v, err := w.ReadVolume(row)
		if err != nil {
			return err
		}
		if v == nil {
			continue
		}

		w.Volumes = append(w.Volumes, v)
		w.readCovered(v)
	}

	model.FormGroups(w.Volumes, w.podsWithClaims())
	return nil
}

// podsWithClaims returns the Pods that use or wait for persistent claims.
func (w *View) podsWithClaims() []*cache.Pod {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	var pods []*cache.Pod
	seen := map[string]bool{}
	for _, v := range w.Volumes {
		namespace := v.ClaimRef().Namespace
		if seen[namespace] {
			continue
		}
		seen[namespace] = true

		for _, pod := range w.Cache.ByNamespace[namespace].Sorted() {
			finishedUnscheduled := pod.Finished() && pod.Node == ""
			if len(pod.Lasting()) > 0 && !finishedUnscheduled {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}

func (w *View) readNodes() {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	w.updateDisks()
	w.Nodes = map[string]*model.Node{}
	for name, cached := range w.Cache.Nodes {
		place := &cached.Place
		n := &model.Node{
			Name:          name,
			Zone:          place.Zone,
			Ready:         place.Ready,
			Unschedulable: place.Cordoned || place.Leaving || place.Unfit || place.Slow,
			Full:          place.Full,
		}
		n.MirrorObstacle = w.Cache.MirrorObstacle(name)
		n.ReadBalance(w.Cache.Balance(name))
		if !n.Ready {
			n.Lost = max(time.Since(cached.Since), time.Nanosecond)
		}
		w.Nodes[name] = n
	}
}

// Stamp returns the time of the pass as it is stored.
func (w *View) Stamp() time.Time { return w.Now.UTC().Truncate(time.Millisecond) }

// readCovered fills in the ledger's figures for a volume.
func (w *View) readCovered(v *model.Volume) {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	disks := w.Cache.View.Disks
	v.Allocated = disks.Allocated(v.Owner(), v.ID())
	v.Promised = disks.Promised(v.ID())
	v.ThinSpace = w.Cache.ThinSpace(v.PV, v.State)

	nodes := []string{v.Owner()}
	if v.State.Mirror != nil {
		for _, member := range v.State.Mirror.Members {
			nodes = append(nodes, member.Node)
		}
	}
	if v.HasMoveTarget() {
		nodes = append(nodes, v.Move.To)
	}

	v.Covered = map[string]int64{}
	for _, name := range nodes {
		v.Covered[name] = disks.Covered(name, v.ID())
	}
}
