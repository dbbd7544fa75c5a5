package disruption

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// reasonEvictionAPI is Kubernetes' reason for the DisruptionTarget condition of a Pod that a client
// has evicted.
const reasonEvictionAPI = "EvictionByEvictionAPI"

// evictTimeout limits an eviction. It ends the wait for a cache whose term is over.
const evictTimeout = 15 * time.Second

// Evict calls remove, unless budgets forbid the disruption of the Pod. It then returns a sentence
// about each of these budgets. remove deletes the Pod, and returns the log index of that change or
// 0 if it changed nothing.
//
// Evict holds the turn, so that concurrent evictions and drains cannot spend the same allowance.
func (d *Controller) Evict(ctx context.Context, key state.Key, remove func() (uint64, error)) (blocked []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, evictTimeout)
	defer cancel()
	release, err := d.TakeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	if err := d.Cache.Await(ctx, d.lastWrite(key)); err != nil {
		return nil, err
	}
	if blocked := d.blockers(key); len(blocked) > 0 {
		return blocked, nil
	}
	index, err := remove()
	if err != nil || index == 0 {
		return nil, err
	}
	// The Pod is deleted, so the rest must happen even if the client disconnects.
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), evictTimeout)
	defer cancel()
	for {
		if err := d.markEvicted(ctx, key); err == nil {
			return nil, d.Cache.Await(ctx, index)
		} else if !controller.IsConflict(err) {
			return nil, err
		}
	}
}

// lastWrite returns the index of the last write to a Pod or to a budget of its namespace.
func (d *Controller) lastWrite(pod state.Key) (index uint64) {
	if row, ok := d.Store.Get(pod); ok {
		index = row.Version
	}
	for _, row := range d.Store.List(object.KindPodDisruptionBudget, pod.Namespace, "") {
		index = max(index, row.Version)
	}
	return index
}

// blockers describes the budgets that forbid the eviction of a Pod. As in Kubernetes, budgets do
// not protect a Pod that is pending, finished or terminating.
func (d *Controller) blockers(key state.Key) []string {
	d.Cache.Lock()
	defer d.Cache.Unlock()
	p := d.Cache.Pods[key]
	allowance := d.DisruptionsAllowed(key.Namespace)
	if p == nil || allowance == nil || !p.Active() || p.Phase == corev1.PodPending {
		return nil
	}
	var out []string
	for _, name := range allowance.BlockedBy(p) {
		s := allowance.status(allowance.budgets[state.Key{Kind: object.KindPodDisruptionBudget, Namespace: key.Namespace, Name: name}])
		out = append(out, fmt.Sprintf("The disruption budget %s needs %d healthy pods and has %d currently", name, s.desired, s.healthy))
	}
	return out
}

// markEvicted gives a terminating Pod the DisruptionTarget condition, which the failure policy of a
// Job can match.
func (d *Controller) markEvicted(ctx context.Context, key state.Key) error {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil || pod.DeletionTimestamp == nil || core.PodFinished(pod) {
		return err
	}
	core.SetEviction(pod, corev1.PodCondition{
		Reason: reasonEvictionAPI, Message: "a client evicted it", LastTransitionTime: controller.Stamp(d.Now()),
	})
	op, err := object.Put(pod, row.Version)
	if err != nil {
		return err
	}
	_, err = d.Commit(ctx, []*logv1.Op{op})
	return err
}
