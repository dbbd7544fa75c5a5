package quotas

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// CheckResize rejects a resize that violates a LimitRange.
func (ru *Rules) CheckResize(w *request.Write) error {
	if !w.Resizes() {
		return nil
	}
	return ru.CheckLimits(w.Next, nil, nil) // like a new Pod
}

// CheckAllQuotas calls checkQuotas and checkResizeQuotas, and returns the guards of both.
func (ru *Rules) CheckAllQuotas(set *request.Set, ops []*logv1.Op) ([]*logv1.Op, error) {
	guards, err := ru.checkQuotas(set.By, ops)
	if err != nil {
		return nil, err
	}
	more, err := ru.checkResizeQuotas(set, ops, guards)
	return append(guards, more...), err
}

// checkResizeQuotas rejects a set that is a resize and increases a Pod's usage beyond a quota. A
// decrease always passes. It returns guards for the quotas that neither ops nor guards write.
func (ru *Rules) checkResizeQuotas(set *request.Set, ops, guards []*logv1.Op) ([]*logv1.Op, error) {
	if !set.Resizes() {
		return nil, nil
	}
	w := set.Writes[0]
	pod := w.Next.(*corev1.Pod)
	if core.PodFinished(pod) {
		return nil, nil
	}
	after, before := quota.PodUsage(podspec.Reserved(pod)), quota.PodUsage(podspec.Reserved(w.Old.(*corev1.Pod)))
	growth := &usage.Pod{BestEffort: after.BestEffort, HasDeadline: after.HasDeadline, Class: after.Class} // for scopes
	for r := range growth.Amounts {
		growth.Amounts[r] = max(after.Amounts[r]-before.Amounts[r], 0)
	}
	if growth.Amounts == (usage.Amounts{}) {
		return nil, nil
	}
	ledger, more, err := ru.loadPodQuotas(pod.Namespace, slices.Concat(ops, guards))
	if err != nil {
		return nil, err
	}
	if why := ledger.Refuse(pod.Namespace, growth); why != "" {
		return nil, &reject.Error{
			Reason: reject.Forbidden, Message: "the resize of pod/" + pod.Name + " exceeded quota: " + why + " more" + reject.NothingChanged,
			Hint: ledger.Remedy(pod.Namespace, growth),
		}
	}
	return more, nil
}
