// Package size owns what follows from how full volumes and their disks are: it has nodes
// measure them, tells people before one is full, tells placement what is free, and has the data
// of deleted claims make room. Where a volume goes it leaves to package scheduler.
package size

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Asker asks nodes about their disks.
type Asker interface {
	// VolumeUsage asks a node what its volumes hold, and says what each may grow to, by ID.
	VolumeUsage(ctx context.Context, node string, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error)
}

const (
	askEvery   = time.Minute
	askTimeout = 30 * time.Second // a node may have to walk through many files
)

// A Controller looks at all volumes once a minute.
type Controller struct {
	*controller.Term
	from  Asker
	queue *reconcile.Queue[state.Key]
}

// New returns a controller for one term.
func New(t *controller.Term, from Asker) *Controller {
	return &Controller{Term: t, from: from, queue: controller.NewQueue()}
}

// Controller returns how to run it.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{Name: "volume-size", Queue: c.queue, Reconcile: c.reconcile, Resync: askEvery, Watches: cache.Watches{}}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	disks, err := c.disks()
	if err != nil {
		return err
	}
	c.measure(ctx, disks)
	c.tellPlacement(disks)
	return c.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.judge(ctx, disks)
	})
}

// A disk is what is known of a node's.
type disk struct {
	volumes map[string]int64                // what the volumes of its claims may grow to, by ID
	claims  map[string]state.Key            // whose they are, by ID
	usage   *skeinv1.VolumeUsageResponse    // nil: it did not answer
	used    map[string]*skeinv1.VolumeUsage // by ID
	ending  map[string]bool                 // whose data was to go before the node was asked, by ID
}

// share tells how much of the disk is in use, in hundredths.
func (d *disk) share() int64 {
	size := d.usage.GetDiskBytes()
	if size <= 0 {
		return 0
	}
	return 100 * (size - d.usage.GetFreeBytes()) / size
}

// disks finds the nodes that have volumes.
func (c *Controller) disks() (map[string]*disk, error) {
	out := map[string]*disk{}
	for _, row := range c.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		node := storage.VolumeNode(v)
		if !storage.IsOwnVolume(v) || node == "" {
			continue
		}
		if out[node] == nil {
			out[node] = &disk{volumes: map[string]int64{}, claims: map[string]state.Key{}, used: map[string]*skeinv1.VolumeUsage{}, ending: map[string]bool{}}
		}
		if v.DeletionTimestamp != nil {
			out[node].ending[v.Spec.CSI.VolumeHandle] = true
		}
		if _, released := storage.KeptUntil(v); !released {
			out[node].volumes[v.Spec.CSI.VolumeHandle] = v.Spec.Capacity.Storage().Value()
			if ref := v.Spec.ClaimRef; ref != nil {
				out[node].claims[v.Spec.CSI.VolumeHandle] = state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: ref.Namespace, Name: ref.Name}
			}
		}
	}
	return out, nil
}

// measure asks the nodes, all at once.
func (c *Controller) measure(ctx context.Context, disks map[string]*disk) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var wait sync.WaitGroup
	for node, d := range disks {
		wait.Go(func() {
			usage, err := c.from.VolumeUsage(ctx, node, d.volumes)
			if err != nil {
				return // it is away, or of an older build: what was known of it stays
			}
			d.usage = usage
			for _, u := range usage.GetVolumes() {
				d.used[u.GetId()] = u
			}
		})
	}
	wait.Wait()
}

// tellPlacement says how much new volumes may ask for on each disk: what is free, or held by
// deleted claims, less what is set aside for the volumes there.
func (c *Controller) tellPlacement(disks map[string]*disk) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for node, d := range disks {
		if d.usage.GetDiskBytes() == 0 {
			continue
		}
		left := d.usage.GetFreeBytes()
		for id, size := range d.volumes {
			if claim := c.Cache.Claims[d.claims[id]]; claim != nil {
				size = claim.Size
			}
			left -= max(0, size-d.used[id].GetBytes())
		}
		for _, u := range d.usage.GetVolumes() {
			if u.GetDeleted() {
				left += u.GetBytes()
			}
		}
		c.Cache.View.SetSpace(node, left)
	}
}

// judge writes down what people should know, and has deleted data make room.
func (c *Controller) judge(ctx context.Context, disks map[string]*disk) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	now := c.Now()
	var (
		ops    []*logv1.Op
		events []controller.Event
	)
	put := func(obj object.Object, version uint64) error {
		op, err := object.Put(obj, version)
		ops = append(ops, op)
		return err
	}
	bins := map[string][]*corev1.PersistentVolume{}
	for _, row := range c.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		d := disks[storage.VolumeNode(v)]
		if d == nil || d.usage == nil || !storage.IsOwnVolume(v) || v.Spec.ClaimRef == nil {
			continue
		}
		if d.gone(v) {
			c.Cache.NoteRemoved(v.Name)
			continue
		}
		if _, released := storage.KeptUntil(v); released {
			bins[storage.VolumeNode(v)] = append(bins[storage.VolumeNode(v)], v)
			continue
		}
		row, there := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name})
		used := d.used[v.Spec.CSI.VolumeHandle]
		if !there || used == nil {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		changed, worse := note(claim, look{
			node: storage.VolumeNode(v), size: v.Spec.Capacity.Storage().Value(), used: used.GetBytes(), held: used.GetLimitBytes() > 0,
			disk: d.share(), most: d.most() == used.GetId(),
		}, now)
		if !changed {
			continue
		}
		if err := put(claim, row.Version); err != nil {
			return err
		}
		for _, text := range worse {
			events = append(events, controller.NewEvent(controller.AboutObject(claim), corev1.EventTypeWarning, "NearlyFull", text))
		}
	}
	for node, bin := range bins {
		v := disks[node].goesFirst(bin)
		if v == nil {
			continue
		}
		events = append(events, controller.NewEvent(controller.AboutObject(v), corev1.EventTypeWarning, "DeletedDataRemoved", disks[node].whyRemoved(node, v)))
		storage.EndVolume(v, now)
		if err := put(v, object.Version(v)); err != nil {
			return err
		}
	}
	if _, err := c.Commit(ctx, ops); err != nil {
		return err
	}
	c.Events.Add(events...)
	return nil
}
