// Package scheduler assigns nodes to pending Pods. Which node fits
// best it leaves to package place.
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
	"github.com/skein-dev/skein/agent/leader/volume/binding"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Bounds of placement.
const (
	placeBatch  = 512              // Pods in one transaction
	retellAfter = 10 * time.Second // a refusal whose figures alone have changed is written this rarely
)

// Scheduler binds the Pods that wait.
type Scheduler struct {
	*controller.Term
	queue  *reconcile.Queue[state.Key]
	tried  map[*cache.Pod]bool // those that did not fit when the view was at gained
	gained uint64
	retell time.Time // when a refusal that was written too rarely is found again; zero: none was

	renewed map[*cache.Pod]bool // Pods that have what LimitRanges gave when these were at limits
	limits  uint64

	volumes *binding.Lifecycle

	// With the cache's lock held.
	waiting cache.Pods
	seen    uint64 // what the view had gained at the last update
	heard   uint64 // and the news of claims and volumes
}

func New(t *controller.Term) *Scheduler {
	return &Scheduler{Term: t, queue: controller.NewQueue(), waiting: cache.Pods{}, volumes: binding.NewLifecycle(t)}
}

func (p *Scheduler) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "placement", Queue: p.queue, Reconcile: p.reconcile, Resync: 10 * time.Second,
		Watches: cache.Watches{
			OnReset: func() { clear(p.waiting) },
			OnPod: func(old, now *cache.Pod) {
				if old != nil {
					delete(p.waiting, old.Key)
				}
				if now != nil && now.Waiting() {
					p.waiting[now.Key] = now
				}
			},
			OnUpdate: func() {
				if gained := p.Cache.View.Gained(); len(p.waiting) > 0 || gained != p.seen || p.Cache.VolumeGeneration != p.heard {
					p.seen, p.heard = gained, p.Cache.VolumeGeneration
					p.queue.Add(controller.Everything)
				}
			},
		},
	}
}

// reconcile goes on until it has tried everything that waits. Claims come first: a Pod waits for
// those that are about to be bound. One that cannot be read holds up no Pod.
func (p *Scheduler) reconcile(ctx context.Context, _ state.Key) error {
	for {
		unsettled := p.volumes.Sync(ctx)
		more, err := p.batch(ctx)
		if controller.IsConflict(unsettled) || controller.IsConflict(err) {
			p.Cache.AwaitChange(ctx)
			continue
		}
		if err != nil || !more {
			return errors.Join(err, unsettled)
		}
	}
}

// batch binds some of the Pods that wait, and tells whether there are more. What
// was refused is tried again only once there is room that there was not.
func (p *Scheduler) batch(ctx context.Context) (more bool, err error) {
	release, err := p.TakeTurn(ctx)
	if err != nil {
		return false, err
	}
	defer release()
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
	if p.tried == nil || m.View.Gained() != p.gained || !p.retell.IsZero() && !p.Now().Before(p.retell) {
		p.tried, p.gained, p.retell = map[*cache.Pod]bool{}, m.View.Gained(), time.Time{}
	}
	for _, one := range p.waiting {
		if !p.tried[one] && !m.Terminating[one.Key.Namespace] {
			waiting = append(waiting, one)
		}
	}
	slices.SortFunc(waiting, func(a, b *cache.Pod) int {
		return cmp.Or(a.Created.Compare(b.Created), a.Key.Compare(b.Key))
	})
	n := 0
	for bytes := 0; n < min(len(waiting), placeBatch) && bytes < controller.MaxPodBytes; n++ {
		bytes += waiting[n].Size
	}
	waiting, more = waiting[:n], n < len(waiting)
	p.UpdateLoads()
	asked := make([]scheduling.Pod, len(waiting))
	for i, one := range waiting {
		asked[i] = one.Placed()
		old := m.Pods[state.Key{Kind: object.KindPod, Namespace: one.Key.Namespace, Name: one.Replaces}]
		asked[i].Instead = old != nil && old.Node != "" && old.Evicted != ""
	}
	choices = scheduling.Choose(m.View, asked)
	for i, c := range choices {
		if c.Refused != nil {
			p.tried[waiting[i]] = true
		}
	}
	return waiting, choices, more
}

// bind proposes what was chosen. A Pod that has changed meanwhile is left out: the
// change wakes this loop again.
func (p *Scheduler) bind(pods []*cache.Pod, choices []scheduling.Choice, now time.Time) (ops []*logv1.Op, events []controller.Event, err error) {
	volumes := binding.NewTransaction(p.Term, now)
	for i, one := range pods {
		c := choices[i]
		if c.Refused != nil && one.Refused != "" && (one.Refused == c.Refused.String() || now.Sub(one.RefusedAt) < retellAfter) {
			if one.Refused != c.Refused.String() && p.retell.IsZero() {
				p.retell = now.Add(retellAfter)
			}
			continue
		}
		row, ok := p.Store.Get(one.Key)
		if !ok || row.Version != one.Version {
			continue
		}
		full, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, nil, err
		}
		if !controller.SetScheduled(full, c, now) {
			continue
		}
		if c.Refused == nil {
			ready, err := volumes.Bind(full, c.Node)
			if err != nil {
				return nil, nil, err
			}
			if !ready {
				continue
			}
		}
		object.NotePlaced(full, c)
		op, err := object.Put(full, row.Version)
		if err != nil {
			return nil, nil, err
		}
		ops = append(ops, op)
		t := controller.NewEvent(controller.AboutPod(one), corev1.EventTypeNormal, "Scheduled", "placed on "+c.Node)
		if c.Refused != nil {
			t.Kind, t.Reason, t.Text = corev1.EventTypeWarning, "FailedScheduling", c.Refused.String()
		}
		events = append(events, t)
	}
	return append(ops, volumes.Ops...), append(events, volumes.NewEvents...), nil
}
