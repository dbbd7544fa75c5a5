// Package size monitors volume and disk usage. It polls the nodes, warns users before a volume or
// disk is full, gives the scheduler each disk's free space, and deletes the retained data of
// deleted claims when space runs out. Package scheduler decides where volumes go.
package size

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A UsageFetcher fetches disk usage from nodes.
type UsageFetcher interface {
	// VolumeUsage returns the usage of a node's volumes. The request tells the node the size limit
	// of each volume; sizes is keyed by volume ID.
	VolumeUsage(ctx context.Context, node string, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error)
}

const (
	pollInterval = time.Minute
	pollTimeout  = 30 * time.Second // a node may have to walk many files
)

// A Controller checks all volumes once a minute.
type Controller struct {
	*controller.Term
	fetcher UsageFetcher
	queue   *reconcile.Queue[state.Key]
}

// New returns a controller for one term.
func New(t *controller.Term, fetcher UsageFetcher) *Controller {
	return &Controller{Term: t, fetcher: fetcher, queue: controller.NewQueue()}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{Name: "volume-size", Queue: c.queue, Reconcile: c.reconcile, Resync: pollInterval, Watches: cache.Watches{}}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	disks, err := c.disks()
	if err != nil {
		return err
	}
	c.measure(ctx, disks)
	c.updateFreeSpace(disks)
	return c.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.sync(ctx, disks)
	})
}

// A disk holds the state of one node's disk.
type disk struct {
	volumes  map[string]int64                // size limits of bound volumes, by ID
	claims   map[string]state.Key            // claims, by volume ID
	usage    *skeinv1.VolumeUsageResponse    // nil if the node did not respond
	used     map[string]*skeinv1.VolumeUsage // by ID
	deleting map[string]bool                 // volumes marked for deletion before the poll, by ID
}

// usedPercent returns the disk's usage in percent.
func (d *disk) usedPercent() int64 {
	size := d.usage.GetDiskBytes()
	if size <= 0 {
		return 0
	}
	return 100 * (size - d.usage.GetFreeBytes()) / size
}

// disks returns the disks of the nodes that have volumes.
func (c *Controller) disks() (map[string]*disk, error) {
	out := map[string]*disk{}
	for _, row := range c.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		node := storage.VolumeNode(v)
		if !storage.IsManaged(v) || node == "" {
			continue
		}
		if out[node] == nil {
			out[node] = &disk{volumes: map[string]int64{}, claims: map[string]state.Key{}, used: map[string]*skeinv1.VolumeUsage{}, deleting: map[string]bool{}}
		}
		if v.DeletionTimestamp != nil {
			out[node].deleting[v.Spec.CSI.VolumeHandle] = true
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

// measure polls the nodes concurrently.
func (c *Controller) measure(ctx context.Context, disks map[string]*disk) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for node, d := range disks {
		wg.Go(func() {
			usage, err := c.fetcher.VolumeUsage(ctx, node, d.volumes)
			if err != nil {
				return // the node is down or runs an older build; keep the previous state
			}
			d.usage = usage
			for _, u := range usage.GetVolumes() {
				d.used[u.GetId()] = u
			}
		})
	}
	wg.Wait()
}

// updateFreeSpace tells the scheduler how much space each disk has for new volumes: the free space
// plus the data of deleted claims, minus the unused reservations of existing volumes.
func (c *Controller) updateFreeSpace(disks map[string]*disk) {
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

// sync updates the claims' conditions and deletes retained data where a disk needs space.
func (c *Controller) sync(ctx context.Context, disks map[string]*disk) error {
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
	releasedByNode := map[string][]*corev1.PersistentVolume{}
	for _, row := range c.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		d := disks[storage.VolumeNode(v)]
		if d == nil || d.usage == nil || !storage.IsManaged(v) || v.Spec.ClaimRef == nil {
			continue
		}
		if d.removed(v) {
			c.Cache.NoteRemoved(v.Name)
			continue
		}
		if _, released := storage.KeptUntil(v); released {
			releasedByNode[storage.VolumeNode(v)] = append(releasedByNode[storage.VolumeNode(v)], v)
			continue
		}
		row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name})
		used := d.used[v.Spec.CSI.VolumeHandle]
		if !ok || used == nil {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		changed, worse := updateConditions(claim, measurement{
			node: storage.VolumeNode(v), size: v.Spec.Capacity.Storage().Value(), used: used.GetBytes(), limit: used.GetLimitBytes(),
			disk: d.usedPercent(), largest: d.largest() == used.GetId(),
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
	for node, volumes := range releasedByNode {
		v := disks[node].nextEviction(volumes)
		if v == nil {
			continue
		}
		events = append(events, controller.NewEvent(controller.AboutObject(v), corev1.EventTypeWarning, "DeletedDataRemoved", disks[node].evictionMessage(node, v)))
		storage.ExpireVolume(v, now)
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
