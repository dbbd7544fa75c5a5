package store

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func (w *write) resizes() bool { return w.dirty && w.Subresource == manifest.SubresourceResize }

func (set *changeSet) resizes() bool { return len(set.writes) == 1 && set.writes[0].resizes() }

// commitResize is like commit, but keeps the scheduler from giving the same room to another Pod. It
// waits for the scheduler before it takes the allocation lock, in the same order as an eviction.
func (s *Store) commitResize(ctx context.Context, set *changeSet) (done bool, err error) {
	if s.cfg.Resize == nil || set.DryRun {
		return s.commit(ctx, set)
	}
	err = s.cfg.Resize(ctx, func() (index uint64, err error) {
		done, err = s.commit(ctx, set)
		if done {
			index = set.writes[0].result.Version
		}
		return index, err
	})
	return done, err
}

// checkResize rejects a resize that violates a LimitRange.
func (s *Store) checkResize(w *write) error {
	if !w.resizes() {
		return nil
	}
	return s.checkLimits(w.next, nil, nil) // like a new Pod
}

// checkAllQuotas calls checkQuotas and checkResizeQuotas, and returns the guards of both.
func (s *Store) checkAllQuotas(set *changeSet, ops []*logv1.Op) ([]*logv1.Op, error) {
	guards, err := s.checkQuotas(set.by, ops)
	if err != nil {
		return nil, err
	}
	more, err := s.checkResizeQuotas(set, ops, guards)
	return append(guards, more...), err
}

// checkResizeQuotas rejects a set that is a resize and increases a Pod's usage beyond a quota. A
// decrease always passes. It returns guards for the quotas that neither ops nor guards write.
func (s *Store) checkResizeQuotas(set *changeSet, ops, guards []*logv1.Op) ([]*logv1.Op, error) {
	if !set.resizes() {
		return nil, nil
	}
	w := set.writes[0]
	pod := w.next.(*corev1.Pod)
	if core.PodFinished(pod) {
		return nil, nil
	}
	after, before := quota.PodUsage(podspec.Reserved(pod)), quota.PodUsage(podspec.Reserved(w.old.(*corev1.Pod)))
	growth := &usage.Pod{BestEffort: after.BestEffort, HasDeadline: after.HasDeadline, Class: after.Class} // for scopes
	for r := range growth.Amounts {
		growth.Amounts[r] = max(after.Amounts[r]-before.Amounts[r], 0)
	}
	if growth.Amounts == (usage.Amounts{}) {
		return nil, nil
	}
	ledger, more, err := s.loadPodQuotas(pod.Namespace, slices.Concat(ops, guards))
	if err != nil {
		return nil, err
	}
	if why := ledger.Refuse(pod.Namespace, growth); why != "" {
		return nil, &Error{
			Reason: Forbidden, Message: "the resize of pod/" + pod.Name + " exceeded quota: " + why + " more" + nothingChanged,
			Hint: ledger.Remedy(pod.Namespace, growth),
		}
	}
	return more, nil
}
