package binding

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// syncInterval is how often the volumes are reconciled even if none has changed.
const syncInterval = 10 * time.Second

// A Lifecycle keeps PersistentVolumes consistent with their claims during one leader term.
type Lifecycle struct {
	term *controller.Term

	// The last successful sync.
	syncedGeneration uint64 // the cache's VolumeGeneration
	syncedAt         time.Time

	retention     retentionClock
	unboundEvents map[types.UID]controller.Event // the last event of each unbound claim
}

// NewLifecycle returns a Lifecycle for one term.
func NewLifecycle(term *controller.Term) *Lifecycle {
	return &Lifecycle{term: term, unboundEvents: map[types.UID]controller.Event{}}
}

// Sync reconciles PersistentVolumes with their claims. It releases volumes whose claim is deleted,
// and retains their data for a limited time. It rebinds a retained volume when a claim with the
// same name is created.
func (l *Lifecycle) Sync(ctx context.Context) error {
	l.term.Cache.Lock()
	generation := l.term.Cache.VolumeGeneration
	empty := len(l.term.Cache.Volumes) == 0 && len(l.term.Cache.Claims) == 0
	claimsEnding := l.term.Cache.EndingClaims()
	l.term.Cache.Unlock()

	due := generation != l.syncedGeneration || claimsEnding || time.Since(l.syncedAt) >= syncInterval
	if empty || !due {
		return nil
	}

	release, err := l.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	p := l.beginPass()
	if err := p.run(); err != nil {
		return err
	}
	if _, err := l.term.Commit(ctx, p.ops); err != nil {
		return err
	}
	l.term.Events.Add(p.events...)

	l.syncedGeneration = generation
	l.syncedAt = time.Now()
	return nil
}

// A pass is one reconciliation of all PersistentVolumes and claims.
type pass struct {
	term    *controller.Term
	now     time.Time
	elapsed time.Duration   // since the last pass
	inUse   map[string]bool // see claimInUse; nil until it is needed

	// These belong to the Lifecycle.
	retention     *retentionClock
	unboundEvents map[types.UID]controller.Event

	// The result.
	ops    []*logv1.Op
	events []controller.Event // recorded once ops are committed
	// deadlines holds the retention deadlines of released volumes, by node and volume ID. Every node
	// with a volume has an entry, so that deadlines that no longer apply are cleared.
	deadlines map[string]map[string]time.Time
}

func (l *Lifecycle) beginPass() *pass {
	now := l.term.Now()
	elapsed := l.retention.tick()
	return &pass{
		term:          l.term,
		now:           now,
		elapsed:       elapsed,
		retention:     &l.retention,
		unboundEvents: l.unboundEvents,
		deadlines:     map[string]map[string]time.Time{},
	}
}

func (p *pass) run() error {
	for _, row := range p.term.Store.List(object.KindPersistentVolume, "", "") {
		if err := p.syncManagedVolume(row); err != nil {
			return err
		}
	}

	inventoryErr := p.syncInventory()
	assignmentErr := p.updateAssignments()
	return errors.Join(inventoryErr, assignmentErr)
}

// syncInventory reconciles user-created volumes with their claims, binds claims that do not wait
// for a Pod, and removes deleted claims that no Pod uses any more.
func (p *pass) syncInventory() error {
	inventory, err := loadInventory(p.term)
	if err != nil {
		return err
	}

	for _, pv := range inventory.Volumes {
		if !storage.IsManual(pv) {
			continue
		}
		if err := p.syncManualVolume(pv); err != nil {
			return err
		}
	}
	return p.syncClaims(inventory)
}

// updateAssignments records in each node's VolumeAssignment which of the node's volumes are
// deleted, and how long to keep their data.
func (p *pass) updateAssignments() error {
	for node, deadlines := range p.deadlines {
		if len(deadlines) == 0 {
			deadlines = nil // as after decoding, so that an unchanged assignment compares equal to its row
		}

		update := func(assignment *storage.VolumeAssignment) { assignment.Deleted = deadlines }
		ops, err := object.UpdateVolumeAssignment(p.term.Store, node, update)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, ops...)
	}
	return nil
}

func (p *pass) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	p.ops = append(p.ops, op)
	return err
}
