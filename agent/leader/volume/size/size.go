// Package size monitors volume and disk usage. It polls the nodes, warns users before a volume or
// disk is full, gives the ledger each volume's usage, and deletes the retained data of
// deleted claims when space runs out. Package scheduler decides where volumes go.
package size

import (
	"context"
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
	term    *controller.Term
	fetcher UsageFetcher
	queue   *reconcile.Queue[state.Key]
}

// New returns a controller for one term.
func New(term *controller.Term, fetcher UsageFetcher) *Controller {
	return &Controller{term: term, fetcher: fetcher, queue: controller.NewQueue()}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name:      "volume-size",
		Queue:     c.queue,
		Reconcile: c.reconcile,
		Resync:    pollInterval,
		Watches:   cache.Watches{},
	}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	disks, err := c.readDisks()
	if err != nil {
		return err
	}

	c.measure(ctx, disks)
	c.updateLedger(disks)
	return c.term.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.sync(ctx, disks)
	})
}

// A transaction collects the changes of one sync.
type transaction struct {
	now    time.Time
	ops    []*logv1.Op
	events []controller.Event // recorded once ops are committed
}

func (tx *transaction) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	if err != nil {
		return err
	}
	tx.ops = append(tx.ops, op)
	return nil
}

func (tx *transaction) warn(about object.Object, reason, text string) {
	event := controller.NewEvent(controller.AboutObject(about), corev1.EventTypeWarning, reason, text)
	tx.events = append(tx.events, event)
}

// sync updates the claims' conditions and deletes retained data where a disk needs space.
func (c *Controller) sync(ctx context.Context, disks map[string]*disk) error {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	tx := &transaction{now: c.term.Now()}
	releasedByNode, err := c.checkVolumes(tx, disks)
	if err != nil {
		return err
	}
	for node, released := range releasedByNode {
		if err := evict(tx, node, disks[node], released); err != nil {
			return err
		}
	}

	if _, err := c.term.Commit(ctx, tx.ops); err != nil {
		return err
	}
	c.term.Events.Add(tx.events...)
	return nil
}

// checkVolumes updates the claims of the volumes that were measured, and notes which data the nodes
// have deleted. It returns the remaining released volumes, by node.
func (c *Controller) checkVolumes(
	tx *transaction,
	disks map[string]*disk,
) (map[string][]*corev1.PersistentVolume, error) {
	releasedByNode := map[string][]*corev1.PersistentVolume{}
	for _, row := range c.term.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}

		node := storage.VolumeNode(pv)
		nodeDisk := disks[node]
		measured := nodeDisk != nil && nodeDisk.usage != nil
		if !measured || !storage.IsManaged(pv) || pv.Spec.ClaimRef == nil {
			continue
		}

		_, released := storage.KeptUntil(pv)
		switch {
		case nodeDisk.removed(pv):
			c.term.Cache.NoteRemoved(pv.Name)
		case released:
			releasedByNode[node] = append(releasedByNode[node], pv)
		default:
			if err := c.updateClaim(tx, pv, nodeDisk); err != nil {
				return nil, err
			}
		}
	}
	return releasedByNode, nil
}

// updateClaim updates the conditions of a volume's claim, and warns about those that got worse.
func (c *Controller) updateClaim(tx *transaction, pv *corev1.PersistentVolume, nodeDisk *disk) error {
	row, exists := c.term.Store.Get(claimKeyOf(pv))
	usage := nodeDisk.used[pv.Spec.CSI.VolumeHandle]
	if !exists || usage == nil {
		return nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}

	measured := measurement{
		node:        storage.VolumeNode(pv),
		size:        pv.Spec.Capacity.Storage().Value(),
		used:        usage.GetBytes(),
		limit:       limitOf(pv, usage),
		diskPercent: nodeDisk.usedPercent(),
		largest:     nodeDisk.largest() == usage.GetId(),
	}
	changed, worse := updateConditions(claim, measured, tx.now)
	if !changed {
		return nil
	}

	for _, text := range worse {
		tx.warn(claim, "NearlyFull", text)
	}
	return tx.put(claim, row.Version)
}

// limitOf returns the usage at which a volume's writes fail, or 0 if its size does not limit it.
func limitOf(pv *corev1.PersistentVolume, usage *skeinv1.VolumeUsage) int64 {
	limit := usage.GetLimitBytes()
	if storage.OwnershipOf(pv).DeviceSize > 0 && limit > pv.Spec.Capacity.Storage().Value() {
		return 0
	}
	return limit
}

// claimKeyOf returns the key of the claim that a volume refers to. ClaimRef must be set.
func claimKeyOf(pv *corev1.PersistentVolume) state.Key {
	ref := pv.Spec.ClaimRef
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: ref.Namespace, Name: ref.Name}
}
