// Package disruption owns evictions: it marks the Pods that are to leave their nodes, and
// counts what PodDisruptionBudgets allow. Replacing marked Pods it leaves to their owners.
package disruption

import (
	"context"
	"fmt"
	"slices"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/policy"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A budget is a PodDisruptionBudget ready to be used. It is never modified.
type budget struct {
	key    state.Key
	spec   policyv1.PodDisruptionBudgetSpec
	match  labels.Selector
	always bool // Pods that are not ready may always go
}

func (b *budget) matches(p *cache.Pod) bool { return b.match.Matches(labels.Set(p.Labels)) }

// A Controller keeps the status of PodDisruptionBudgets, and marks the Pods
// that are to leave their nodes.
type Controller struct {
	*controller.Term
	owners    workload.Planners
	stale     *reconcile.Queue[state.Key] // budgets whose status is to be looked at
	evictions *reconcile.Queue[state.Key]

	// With the cache's lock held.
	budgets map[string]map[state.Key]*budget          // by namespace
	Held    map[state.Key]heldWorkload                // those that a budget keeps from replacing Pods
	drains  map[string]drainState                     // by node
	tainted map[string]map[scheduling.Taint]time.Time // since when nodes have those that Pods leave for
	evicted cache.Pods                                // Pods that are to leave
}

// A heldWorkload waits for a budget.
type heldWorkload struct {
	text string // of its Event
	look func() // has it looked at again
}

func New(t *controller.Term, owners workload.Planners) *Controller {
	d := &Controller{Term: t, owners: owners, stale: controller.NewQueue(), evictions: controller.NewQueue()}
	d.clear()
	return d
}

func (d *Controller) clear() {
	d.budgets, d.Held = map[string]map[state.Key]*budget{}, map[state.Key]heldWorkload{}
	d.drains, d.evicted = map[string]drainState{}, cache.Pods{}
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
	for _, in := range d.budgets {
		for key := range in {
			keys = append(keys, key)
		}
	}
	return keys
}

// Hold notes that a budget keeps a workload from replacing Pods, until release. It
// answers whether that is new. The cache is locked.
func (d *Controller) Hold(workload state.Key, text string, look func()) (news bool) {
	news = d.Held[workload].text != text
	d.Held[workload] = heldWorkload{text, look}
	return news
}

func (d *Controller) Release(workload state.Key) { delete(d.Held, workload) }

// putBudget hears of a PodDisruptionBudget; nil: it is gone.
func (d *Controller) putBudget(key state.Key, row *state.Row) error {
	d.stale.Add(key) // also whom one held that is gone may go on
	if row == nil {
		in := d.budgets[key.Namespace]
		if delete(in, key); len(in) == 0 {
			delete(d.budgets, key.Namespace)
		}
		return nil
	}
	full, err := object.Decode[policyv1.PodDisruptionBudget](row)
	if err != nil {
		return err
	}
	b := &budget{key: row.Key, spec: full.Spec}
	if b.match, err = metav1.LabelSelectorAsSelector(full.Spec.Selector); err != nil {
		return fmt.Errorf("selector of %s: %w", row.Key, err)
	}
	b.always = full.Spec.UnhealthyPodEvictionPolicy != nil && *full.Spec.UnhealthyPodEvictionPolicy == policyv1.AlwaysAllow
	in := d.budgets[row.Key.Namespace]
	if in == nil {
		in = map[state.Key]*budget{}
		d.budgets[row.Key.Namespace] = in
	}
	in[row.Key] = b
	return nil
}

// MarkStale has the status of all budgets of a namespace looked at.
func (d *Controller) MarkStale(namespace string) {
	for key := range d.budgets[namespace] {
		d.stale.Add(key)
	}
}

// podChanged notes whom a change of a Pod concerns.
func (d *Controller) podChanged(old, now *cache.Pod) {
	for _, p := range []*cache.Pod{old, now} {
		if p == nil {
			continue
		}
		if _, leaves := d.drains[p.Node]; leaves || p.Evicted != "" || d.tainted[p.Node] != nil {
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
	if now != nil && now.Evicted != "" {
		d.evicted[now.Key] = now
	}
}

// A budgetStatus is how the Pods of a budget are.
type budgetStatus struct{ expected, healthy, desired int }

// allowed is how many healthy Pods may be taken away now.
func (s budgetStatus) allowed() int { return max(0, s.healthy-s.desired) }

// budgetStatus counts the Pods of a budget. A workload is expected to have as many as it
// asks for, whatever is there; of Pods without one those that are there count.
func (d *Controller) budgetStatus(b *budget) budgetStatus {
	var s budgetStatus
	seen := map[state.Key]bool{}
	for _, p := range d.Cache.ByNamespace[b.key.Namespace] {
		if !b.matches(p) {
			continue
		}
		if p.Active() && p.Ready {
			s.healthy++
		}
		workload, owned := d.owners.WorkloadOf(p)
		switch {
		case !owned && p.Active():
			s.expected++
		case owned && !seen[workload]:
			seen[workload] = true
			s.expected += d.owners[p.OwnerKind].Replicas(workload)
		}
	}
	s.desired = policy.DesiredHealthy(&b.spec, s.expected)
	return s
}

// An Allowance is what the budgets of a namespace still allow in one transaction.
type Allowance struct {
	budgets map[state.Key]*budget
	count   func(*budget) budgetStatus
	left    map[*budget]budgetStatus
}

func (a *Allowance) of(b *budget) budgetStatus {
	s, known := a.left[b]
	if !known {
		s = a.count(b)
		a.left[b] = s
	}
	return s
}

// Against returns the budgets that keep a Pod from being taken away, in the order of
// their names.
func (a *Allowance) Against(p *cache.Pod) []string {
	var out []string
	for key, b := range a.budgets {
		if !b.matches(p) {
			continue
		}
		s := a.of(b)
		if p.Ready && s.allowed() == 0 || !p.Ready && !b.always && s.healthy < s.desired {
			out = append(out, key.Name)
		}
	}
	slices.Sort(out)
	return out
}

// Never tells whether a budget would keep a Pod though all were healthy.
func (a *Allowance) Never(p *cache.Pod) bool {
	for _, b := range a.budgets {
		if s := a.of(b); b.matches(p) && s.desired >= s.expected {
			return true
		}
	}
	return false
}

// Spend counts a Pod as taken away.
func (a *Allowance) Spend(p *cache.Pod) {
	for _, b := range a.budgets {
		if p.Ready && b.matches(p) {
			s := a.of(b)
			s.healthy--
			a.left[b] = s
		}
	}
}

// DisruptionsAllowed returns what budgets allow in a namespace now, nil where there are
// none. The cache is locked.
func (d *Controller) DisruptionsAllowed(namespace string) *Allowance {
	budgets := d.budgets[namespace]
	if len(budgets) == 0 {
		return nil
	}
	return &Allowance{budgets: budgets, left: map[*budget]budgetStatus{}, count: d.budgetStatus}
}

// reconcileBudget writes how many Pods a budget has and lets go, and has the workloads
// looked at that wait for one.
func (d *Controller) reconcileBudget(ctx context.Context, key state.Key) error {
	d.Cache.Lock()
	for workload, held := range d.Held {
		if workload.Namespace == key.Namespace {
			held.look()
		}
	}
	d.Cache.Unlock()
	row, there := d.Store.Get(key)
	if !there {
		return nil
	}
	full, err := object.Decode[policyv1.PodDisruptionBudget](row)
	if err != nil {
		return err
	}
	d.Cache.Lock()
	b := d.budgets[key.Namespace][key]
	if b == nil {
		d.Cache.Unlock()
		return nil // it is about to be heard of, or to be gone
	}
	s := d.budgetStatus(b)
	d.Cache.Unlock()
	cond := metav1.Condition{
		Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: policyv1.SufficientPodsReason,
		ObservedGeneration: full.Generation, LastTransitionTime: controller.Stamp(d.Now()),
	}
	if s.allowed() == 0 {
		cond.Status, cond.Reason = metav1.ConditionFalse, policyv1.InsufficientPodsReason
	}
	for _, old := range full.Status.Conditions {
		if old.Type == cond.Type && old.Status == cond.Status {
			cond.LastTransitionTime = old.LastTransitionTime
		}
	}
	full.Status = policyv1.PodDisruptionBudgetStatus{
		ObservedGeneration: full.Generation, Conditions: []metav1.Condition{cond},
		ExpectedPods: int32(s.expected), CurrentHealthy: int32(s.healthy), DesiredHealthy: int32(s.desired), DisruptionsAllowed: int32(s.allowed()),
	}
	op, err := object.Put(full, row.Version)
	if err != nil || string(op.GetPut().GetBody()) == string(row.Body) {
		return err
	}
	_, err = d.Commit(ctx, []*logv1.Op{op})
	return err
}
