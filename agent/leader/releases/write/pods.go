package write

import (
	"cmp"
	"context"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// StopPods stops some Pods, and returns the name of one that may still be running, or "". Once
// this has had the turn, no planner creates a Pod from a state that does not keep them stopped.
func (c *Client) StopPods(ctx context.Context, purpose string, pods func() []*cache.Pod) (running string, err error) {
	return c.stopPods(ctx, purpose, pods, func(store *state.Store, pod *cache.Pod, now time.Time) (*logv1.Op, error) {
		if release.InProject(pod.Key.Namespace, pod.Labels) { // a service needs no mark, and its trial reports a kill
			return controller.StopPod(store, pod, now)
		}
		return controller.StopPodExtended(store, pod, now)
	})
}

// DiscardPods is like StopPods for Pods whose writes are not kept.
func (c *Client) DiscardPods(ctx context.Context, purpose string, pods func() []*cache.Pod) (running string, err error) {
	return c.stopPods(ctx, purpose, pods, controller.DiscardPod)
}

type stopFunc func(*state.Store, *cache.Pod, time.Time) (*logv1.Op, error)

func (c *Client) stopPods(ctx context.Context, purpose string, pods func() []*cache.Pod, stop stopFunc) (running string, err error) {
	endTurn, err := c.term.TakeTurn(ctx)
	if err != nil {
		return "", err
	}
	defer endTurn()

	var ops []*logv1.Op
	var events []controller.Event
	for _, pod := range pods() {
		c.term.Cache.Lock()
		mayRun := c.term.Cache.MayRun(pod)
		c.term.Cache.Unlock()
		if running == "" && (mayRun || controller.Full(ops)) {
			running = pod.Key.Name
		}
		if pod.Deleting || controller.Full(ops) {
			continue
		}

		op, err := stop(c.term.Store, pod, c.term.Now())
		if err != nil {
			return "", err
		}
		if op != nil {
			ops = append(ops, op)
			events = append(events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
				"stopping the Pod "+purpose))
		}
	}

	if _, err := c.term.Commit(ctx, ops); err != nil {
		return "", err
	}
	c.term.Events.Add(events...)
	return running, nil
}

// ForgetFallbacks makes the revision that a workload is about to run its only healthy one. The others
// were healthy on other data, so neither a rollback nor a rolling update may start them. The workload
// must be kept stopped.
func (c *Client) ForgetFallbacks(ctx context.Context, key state.Key) error {
	endTurn, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()

	workload, err := c.live.NewObserver(key.Namespace).Get(key)
	if workload == nil {
		return err
	}

	hash := "" // a DaemonSet's revision becomes healthy again when its Pods are ready
	if d, ok := workload.(*appsv1.Deployment); ok {
		hash = cmp.Or(c.live.RollbackHash(d), c.live.DesiredHash(d))
	}
	for _, row := range c.term.Store.List(object.KindRevision, key.Namespace, object.OwnerIndex(string(workload.GetUID()))) {
		rev, err := object.Decode[object.Revision](row)
		if err != nil {
			return err
		}
		if rev.Hash() == hash || rev.Status.Healthy == nil {
			continue
		}

		rev.Status.Healthy = nil
		op, err := object.Put(rev, object.Version(rev))
		if err != nil {
			return err
		}
		if _, err := c.term.Commit(ctx, []*logv1.Op{op}); err != nil {
			return err
		}
	}
	return nil
}
