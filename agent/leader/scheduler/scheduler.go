// Package scheduler assigns nodes to pending Pods. Package scheduling selects the best node.
package scheduler

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/volume/binding"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Scheduling limits.
const (
	maxBatch              = 512              // Pods per transaction
	messageUpdateInterval = 10 * time.Second // minimum time between updates of an unschedulable message
)

// Scheduler binds pending Pods to nodes.
type Scheduler struct {
	*controller.Term
	queue   *reconcile.Queue[state.Key]
	gained  uint64
	retryAt time.Time // when to retry a postponed message update; zero if there is none

	renewed          map[*cache.Pod]bool // Pods that are up to date with LimitRange generation limitsGeneration
	limitsGeneration uint64

	volumes *binding.Lifecycle

	// These fields are guarded by the cache's lock.
	waiting              cache.Pods
	tried                map[*cache.Pod]bool // Pods that did not fit while View.Generation was equal to gained
	lastGained           uint64              // View.Generation at the last cache update
	lastVolumeGeneration uint64              // Cache.VolumeGeneration at the last cache update
}

func New(t *controller.Term) *Scheduler {
	return &Scheduler{Term: t, queue: controller.NewQueue(), waiting: cache.Pods{}, volumes: binding.NewLifecycle(t)}
}

func (p *Scheduler) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "placement", Queue: p.queue, Reconcile: p.reconcile, Resync: 10 * time.Second,
		Watches: cache.Watches{
			OnReset: func() { clear(p.waiting) },
			// The first watch makes a new ServiceAccount trigger OnUpdate.
			OnRow: []cache.RowWatch{
				{Kind: object.KindServiceAccount, Put: func(state.Key, *state.Row) error { return nil }},
				{Kind: release.KindClosure, Put: p.onClosure},
			},
			OnPod: func(old, cur *cache.Pod) {
				if old != nil {
					delete(p.waiting, old.Key)
				}
				if cur != nil && cur.Waiting() {
					p.waiting[cur.Key] = cur
				}
			},
			OnUpdate: func() {
				if gained := p.Cache.View.Generation(); len(p.waiting) > 0 || gained != p.lastGained || p.Cache.VolumeGeneration != p.lastVolumeGeneration {
					p.lastGained = gained
					p.lastVolumeGeneration = p.Cache.VolumeGeneration
					p.queue.Add(controller.Everything)
				}
			},
		},
	}
}

// reconcile runs until it has tried every pending Pod. It syncs claims first, because a Pod waits
// for claims that are about to be bound. A failure to sync claims does not stop the scheduling of
// Pods.
func (p *Scheduler) reconcile(ctx context.Context, _ state.Key) error {
	for {
		volumeErr := p.volumes.Sync(ctx)
		more, err := p.batch(ctx)
		if controller.IsConflict(volumeErr) || controller.IsConflict(err) {
			p.Cache.AwaitChange(ctx)
			continue
		}
		if err != nil || !more {
			return errors.Join(err, volumeErr)
		}
	}
}

// batch binds one batch of pending Pods and reports whether more remain. An unschedulable Pod is
// retried only after capacity has increased.
func (p *Scheduler) batch(ctx context.Context) (more bool, err error) {
	release, err := p.TakeTurn(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	if err := p.applyAccounts(ctx); err != nil {
		return false, err
	}
	if err := p.renewLimits(ctx); err != nil {
		return false, err
	}
	pods, choices, more := p.choose()
	if len(pods) == 0 {
		return false, nil
	}
	ops, events, err := p.bind(pods, choices, p.Now())
	if err != nil {
		return false, err
	}
	if _, err := p.Commit(ctx, ops); err != nil {
		return false, err
	}
	p.Events.Add(events...)
	return more, nil
}

func (p *Scheduler) choose() (waiting []*cache.Pod, choices []scheduling.Choice, more bool) {
	m := p.Cache
	m.Lock()
	defer m.Unlock()
	if p.tried == nil || m.View.Generation() != p.gained || !p.retryAt.IsZero() && !p.Now().Before(p.retryAt) {
		p.tried = map[*cache.Pod]bool{}
		p.gained = m.View.Generation()
		p.retryAt = time.Time{}
	}
	for _, cached := range p.waiting {
		if !p.tried[cached] && !m.Terminating[cached.Key.Namespace] {
			waiting = append(waiting, cached)
		}
	}
	slices.SortFunc(waiting, func(a, b *cache.Pod) int {
		return cmp.Or(a.Created.Compare(b.Created), a.Key.Compare(b.Key))
	})
	n := 0
	for bytes := 0; n < min(len(waiting), maxBatch) && bytes < controller.MaxPodBytes; n++ {
		bytes += waiting[n].Size
	}
	waiting, more = waiting[:n], n < len(waiting)
	p.UpdateLoads()
	requests := make([]scheduling.Pod, len(waiting))
	for i, cached := range waiting {
		requests[i] = cached.Placed()
		old := m.Pods[state.Key{Kind: object.KindPod, Namespace: cached.Key.Namespace, Name: cached.Replaces}]
		requests[i].Replacement = old != nil && old.Node != "" && old.Evicted != ""
		requests[i] = m.Steer(requests[i], cached.Key.Namespace, cached.Replaces)
		requests[i] = p.holdForTrial(cached, requests[i])
	}
	choices = scheduling.Choose(m.View, requests)
	for i, c := range choices {
		if c.Refused != nil {
			p.tried[waiting[i]] = true
		}
	}
	return waiting, choices, more
}

// bind returns the operations that apply the choices. It skips Pods that have changed in the
// meantime, because the change triggers another sync.
func (p *Scheduler) bind(pods []*cache.Pod, choices []scheduling.Choice, now time.Time) (ops []*logv1.Op, events []controller.Event, err error) {
	volumes := binding.NewTransaction(p.Term, now)
	for i, cached := range pods {
		c := choices[i]
		if c.Refused != nil && cached.Refused != "" && (cached.Refused == c.Refused.String() || now.Sub(cached.RefusedAt) < messageUpdateInterval) {
			if cached.Refused != c.Refused.String() && p.retryAt.IsZero() {
				p.retryAt = now.Add(messageUpdateInterval)
			}
			continue
		}
		row, ok := p.Store.Get(cached.Key)
		if !ok || row.Version != cached.Version {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, nil, err
		}
		if !controller.SetScheduled(pod, c, now) {
			continue
		}
		if c.Refused == nil {
			ready, err := volumes.Bind(pod, c.Node)
			if err != nil {
				return nil, nil, err
			}
			if !ready {
				continue
			}
		}
		object.RecordPlacement(pod, c)
		op, err := object.Put(pod, row.Version)
		if err != nil {
			return nil, nil, err
		}
		ops = append(ops, op)
		t := controller.NewEvent(controller.AboutPod(cached), corev1.EventTypeNormal, "Scheduled", "Assigned to node "+c.Node)
		if c.Refused != nil {
			t.Kind = corev1.EventTypeWarning
			t.Reason = "FailedScheduling"
			t.Text = c.Refused.String()
		}
		events = append(events, t)
	}
	return append(ops, volumes.Ops...), append(events, volumes.NewEvents...), nil
}
