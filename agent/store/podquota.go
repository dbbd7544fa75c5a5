package store

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// checkQuotas is like CheckCounts, and also rejects new Pods that name their node and exceed a
// quota. Other Pods stay pending until the scheduler finds room in the quota.
func (s *Store) checkQuotas(ops []*logv1.Op) ([]*logv1.Op, error) {
	guards, err := CheckCounts(s.state(), ops)
	if err != nil {
		return nil, err
	}
	var ledger usage.Ledger
	loaded := map[string]bool{}
	for _, op := range ops {
		key := state.KeyOf(op.GetKey())
		if key.Kind != object.KindPod || op.GetPut() == nil || op.GetExpect() != 0 {
			continue
		}
		pod, err := object.Decode[corev1.Pod](object.Written(op))
		if err != nil {
			return nil, err
		}
		if !quota.Charged(pod) {
			continue
		}
		if !loaded[key.Namespace] {
			loaded[key.Namespace] = true
			more, err := s.loadPodQuotas(&ledger, key.Namespace, slices.Concat(ops, guards))
			if err != nil {
				return nil, err
			}
			guards = append(guards, more...)
		}
		need := quota.PodUsage(&pod.Spec)
		if why := ledger.Refuse(key.Namespace, need); why != "" {
			return nil, &Error{
				Reason: Forbidden, Why: why, Message: "pod/" + key.Name + " exceeded quota: " + why + nothingChanged,
				Hint: ledger.Remedy(key.Namespace, need) + "; without spec.nodeName, the Pod waits for room instead",
			}
		}
		ledger.Add(key.Namespace, need, 1)
	}
	return guards, nil
}

// loadPodQuotas adds the quotas that a namespace has after ops, and their current usage, to ledger.
// It returns guards for those that ops do not write.
func (s *Store) loadPodQuotas(ledger *usage.Ledger, namespace string, ops []*logv1.Op) (guards []*logv1.Op, err error) {
	rows, written := s.state().List(object.KindResourceQuota, namespace, ""), map[state.Key]bool{}
	for _, op := range ops {
		if key := state.KeyOf(op.GetKey()); key.Kind == object.KindResourceQuota && key.Namespace == namespace {
			rows, written[key] = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return row.Key == key }), true
			if row := object.Written(op); row != nil {
				rows = append(rows, row)
			}
		}
	}
	if len(rows) == 0 {
		return nil, nil
	}
	var charged []*usage.Pod
	for pod := range s.podsIn(namespace) {
		if quota.Charged(pod) {
			charged = append(charged, quota.PodUsage(&pod.Spec))
		}
	}
	for _, row := range rows {
		q, err := object.Decode[corev1.ResourceQuota](row)
		if err != nil {
			return nil, err
		}
		bounds := quota.ForPods(q)
		if ledger.Put(namespace, bounds, slices.Values(charged)); written[row.Key] || len(bounds.Bounds) == 0 {
			continue
		}
		op, err := object.Put(q, row.Version)
		if err != nil {
			return nil, err
		}
		guards = append(guards, op)
	}
	return guards, nil
}
