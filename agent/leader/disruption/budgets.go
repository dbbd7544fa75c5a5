// Package disruption manages evictions. It marks the Pods that must leave their nodes, and computes
// how many disruptions each PodDisruptionBudget allows. The owners of marked Pods replace them.
package disruption

import (
	"context"
	"fmt"
	"slices"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/policy"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A budget is a parsed PodDisruptionBudget. It is immutable.
type budget struct {
	key                state.Key
	version            uint64
	spec               policyv1.PodDisruptionBudgetSpec
	selector           labels.Selector
	alwaysAllowUnready bool                   // unready Pods may always be evicted
	disrupted          map[string]metav1.Time // status.disruptedPods, which do not count as healthy
}

func (b *budget) matches(p *cache.Pod) bool { return b.selector.Matches(labels.Set(p.Labels)) }

// A Controller maintains the status of PodDisruptionBudgets and marks Pods for eviction.
type Controller struct {
	*controller.Term
	owners      workload.Planners
	definitions *crd.Registry
	stale       *reconcile.Queue[state.Key] // budgets whose status needs a sync
	evictions   *reconcile.Queue[state.Key]

	// These fields are guarded by the cache's lock.
	budgets map[string]map[state.Key]*budget          // by namespace
	Held    map[state.Key]heldWorkload                // workloads that a budget blocks from replacing Pods
	drains  map[string]drainState                     // by node
	tainted map[string]map[scheduling.Taint]time.Time // when each NoExecute taint was first seen, by node
	evicted cache.Pods                                // Pods marked for eviction
}

// A heldWorkload is a workload that is blocked by a budget.
type heldWorkload struct {
	message string // Event message
	requeue func() // requeues the workload
}

func New(t *controller.Term, owners workload.Planners) *Controller {
	d := &Controller{Term: t, owners: owners, stale: controller.NewQueue(), evictions: controller.NewQueue()}
	d.definitions = crd.NewRegistry(t.Consensus.Store)
	d.clear()
	return d
}

func (d *Controller) clear() {
	d.budgets = map[string]map[state.Key]*budget{}
	d.Held = map[state.Key]heldWorkload{}
	d.drains = map[string]drainState{}
	d.evicted = cache.Pods{}
	d.tainted = map[string]map[scheduling.Taint]time.Time{}
}

func (d *Controller) Controllers() []*controller.Controller {
	return []*controller.Controller{
		{
			Name: "disruption budgets", Queue: d.stale, Reconcile: d.reconcileBudget, Keys: d.budgetKeys, Resync: controller.ResyncEvery,
			Watches: cache.Watches{OnReset: d.clear, OnNode: d.nodeChanged, OnPod: d.podChanged, OnRow: []cache.RowWatch{{Kind: object.KindPodDisruptionBudget, Put: d.putBudget}}},
		},
		{Name: "evictions", Queue: d.evictions, Reconcile: d.reconcileEvictions, Resync: time.Minute},
	}
}

func (d *Controller) budgetKeys() []state.Key {
	d.Cache.Lock()
	defer d.Cache.Unlock()
	var keys []state.Key
	for _, byKey := range d.budgets {
		for key := range byKey {
			keys = append(keys, key)
		}
	}
	return keys
}

// Hold records that a budget blocks a workload from replacing Pods, until Release is called. It
// reports whether the message changed. The caller must hold the cache's lock.
func (d *Controller) Hold(workload state.Key, message string, requeue func()) (changed bool) {
	changed = d.Held[workload].message != message
	d.Held[workload] = heldWorkload{message, requeue}
	return changed
}

func (d *Controller) Release(workload state.Key) { delete(d.Held, workload) }

// putBudget handles a change to a PodDisruptionBudget. A nil row means that it was deleted.
func (d *Controller) putBudget(key state.Key, row *state.Row) error {
	d.stale.Add(key) // a deletion must also wake blocked workloads
	if row == nil {
		byKey := d.budgets[key.Namespace]
		delete(byKey, key)
		if len(byKey) == 0 {
			delete(d.budgets, key.Namespace)
		}
		return nil
	}
	pdb, err := object.Decode[policyv1.PodDisruptionBudget](row)
	if err != nil {
		return err
	}
	b := &budget{key: row.Key, version: row.Version, spec: pdb.Spec, disrupted: pdb.Status.DisruptedPods}
	if b.selector, err = metav1.LabelSelectorAsSelector(pdb.Spec.Selector); err != nil {
		return fmt.Errorf("selector of %s: %w", row.Key, err)
	}
	b.alwaysAllowUnready = pdb.Spec.UnhealthyPodEvictionPolicy != nil && *pdb.Spec.UnhealthyPodEvictionPolicy == policyv1.AlwaysAllow
	byKey := d.budgets[row.Key.Namespace]
	if byKey == nil {
		byKey = map[state.Key]*budget{}
		d.budgets[row.Key.Namespace] = byKey
	}
	byKey[row.Key] = b
	return nil
}

// MarkStale queues a status sync for every budget in a namespace.
func (d *Controller) MarkStale(namespace string) {
	for key := range d.budgets[namespace] {
		d.stale.Add(key)
	}
}

// podChanged queues the budgets and evictions affected by a change to a Pod.
func (d *Controller) podChanged(old, cur *cache.Pod) {
	for _, p := range []*cache.Pod{old, cur} {
		if p == nil {
			continue
		}
		if _, draining := d.drains[p.Node]; draining || p.Evicted != "" || d.tainted[p.Node] != nil {
			d.evictions.Add(controller.Everything)
		}
		for key, b := range d.budgets[p.Key.Namespace] {
			if b.matches(p) {
				d.stale.Add(key)
			}
		}
	}
	if old != nil {
		delete(d.evicted, old.Key)
	}
	if cur != nil && cur.Evicted != "" {
		d.evicted[cur.Key] = cur
	}
}

// A budgetStatus holds the Pod counts of a budget.
type budgetStatus struct{ expected, healthy, desired int }

// allowed returns how many healthy Pods may be evicted now.
func (s budgetStatus) allowed() int { return max(0, s.healthy-s.desired) }

// budgetStatus counts the Pods of a budget. The expected count is the desired replicas of each
// workload or scalable custom object, regardless of how many Pods exist, plus the active Pods that
// have no owner.
func (d *Controller) budgetStatus(b *budget) budgetStatus {
	var s budgetStatus
	absolute := b.spec.MinAvailable != nil && b.spec.MinAvailable.Type == intstr.Int
	disrupted, _ := d.stillDisrupted(b)
	seen := map[state.Key]bool{}
	operators := map[string]bool{}
	unknown := false
	for _, p := range d.Cache.ByNamespace[b.key.Namespace] {
		if !b.matches(p) {
			continue
		}
		if _, expected := disrupted[p.Key.Name]; p.Active() && p.Ready && !expected {
			s.healthy++
		}
		workload, owned := d.owners.WorkloadOf(p)
		switch {
		case p.Operated && !absolute:
			if !operators[p.Owner] {
				operators[p.Owner] = true
				replicas, known := d.operatorReplicas(p)
				s.expected += replicas
				unknown = unknown || !known
			}
		case !owned && p.Active():
			s.expected++
		case owned && !seen[workload]:
			seen[workload] = true
			s.expected += d.owners[p.OwnerKind].Replicas(workload)
		}
	}
	s.desired = policy.DesiredHealthy(&b.spec, s.expected)
	if unknown { // as in Kubernetes, a budget that is relative to an unknown number allows no eviction
		s.desired = max(s.desired, s.healthy)
	}
	return s
}

// An Allowance tracks the disruptions that a namespace's budgets still allow within one
// transaction.
type Allowance struct {
	budgets   map[state.Key]*budget
	count     func(*budget) budgetStatus
	remaining map[*budget]budgetStatus
}

func (a *Allowance) status(b *budget) budgetStatus {
	s, ok := a.remaining[b]
	if !ok {
		s = a.count(b)
		a.remaining[b] = s
	}
	return s
}

// BlockedBy returns the sorted names of the budgets that block the eviction of p.
func (a *Allowance) BlockedBy(p *cache.Pod) []string {
	var out []string
	for key, b := range a.budgets {
		if !b.matches(p) {
			continue
		}
		s := a.status(b)
		if p.Ready && s.allowed() == 0 || !p.Ready && !b.alwaysAllowUnready && s.healthy < s.desired {
			out = append(out, key.Name)
		}
	}
	slices.Sort(out)
	return out
}

// NeverAllows reports whether a budget would block the eviction of p even if all Pods were healthy.
func (a *Allowance) NeverAllows(p *cache.Pod) bool {
	if p.Operated {
		return false // an operator may react to a drain, for example by promoting another Pod
	}
	for _, b := range a.budgets {
		if s := a.status(b); b.matches(p) && s.desired >= s.expected {
			return true
		}
	}
	return false
}

// Spend counts p as evicted.
func (a *Allowance) Spend(p *cache.Pod) {
	for _, b := range a.budgets {
		if p.Ready && b.matches(p) {
			s := a.status(b)
			s.healthy--
			a.remaining[b] = s
		}
	}
}

// DisruptionsAllowed returns the current allowance for a namespace, or nil if it has no budgets.
// The caller must hold the cache's lock.
func (d *Controller) DisruptionsAllowed(namespace string) *Allowance {
	budgets := d.budgets[namespace]
	if len(budgets) == 0 {
		return nil
	}
	return &Allowance{budgets: budgets, remaining: map[*budget]budgetStatus{}, count: d.budgetStatus}
}

// reconcileBudget updates a budget's status and requeues the blocked workloads in its namespace.
func (d *Controller) reconcileBudget(ctx context.Context, key state.Key) error {
	d.Cache.Lock()
	for workload, held := range d.Held {
		if workload.Namespace == key.Namespace {
			held.requeue()
		}
	}
	d.Cache.Unlock()
	row, ok := d.Store.Get(key)
	if !ok {
		return nil
	}
	pdb, err := object.Decode[policyv1.PodDisruptionBudget](row)
	if err != nil {
		return err
	}
	d.Cache.Lock()
	b := d.budgets[key.Namespace][key]
	if b == nil || b.version != row.Version {
		d.Cache.Unlock()
		return nil // the cache has not caught up; its watch will requeue the key
	}
	s := d.budgetStatus(b)
	disrupted, expiry := d.stillDisrupted(b)
	d.Cache.Unlock()
	if expiry > 0 {
		d.stale.AddAfter(key, expiry)
	}
	cond := metav1.Condition{
		Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: policyv1.SufficientPodsReason,
		ObservedGeneration: pdb.Generation, LastTransitionTime: controller.Stamp(d.Now()),
	}
	if s.allowed() == 0 {
		cond.Status = metav1.ConditionFalse
		cond.Reason = policyv1.InsufficientPodsReason
	}
	for _, old := range pdb.Status.Conditions {
		if old.Type == cond.Type && old.Status == cond.Status {
			cond.LastTransitionTime = old.LastTransitionTime
		}
	}
	pdb.Status = policyv1.PodDisruptionBudgetStatus{
		ObservedGeneration: pdb.Generation, Conditions: []metav1.Condition{cond}, DisruptedPods: disrupted,
		ExpectedPods: int32(s.expected), CurrentHealthy: int32(s.healthy), DesiredHealthy: int32(s.desired), DisruptionsAllowed: int32(s.allowed()),
	}
	op, err := object.Put(pdb, row.Version)
	if err != nil || string(op.GetPut().GetBody()) == string(row.Body) {
		return err
	}
	_, err = d.Commit(ctx, []*logv1.Op{op})
	return err
}
