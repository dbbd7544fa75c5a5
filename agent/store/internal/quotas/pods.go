package quotas

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// checkQuotas is like CheckCounts, and also rejects the new Pods that exceed a quota and cannot wait
// until the scheduler finds room in it: those that name their node, and all Pods of a writer with
// the convention RejectOverQuota.
func (ru *Rules) checkQuotas(by request.Writer, ops []*logv1.Op) ([]*logv1.Op, error) {
	guards, err := CheckCounts(ru.Rows(), ops)
	if err != nil {
		return nil, err
	}
	ledgers := map[string]*usage.Ledger{}
	for _, op := range ops {
		key := state.KeyOf(op.GetKey())
		if key.Kind != object.KindPod || op.GetPut() == nil || op.GetExpect() != 0 {
			continue
		}
		pod, err := object.Decode[corev1.Pod](object.Written(op))
		if err != nil {
			return nil, err
		}
		if pod.Spec.NodeName == "" && !by.RejectOverQuota || core.PodFinished(pod) {
			continue
		}
		ledger := ledgers[key.Namespace]
		if ledger == nil {
			var more []*logv1.Op
			if ledger, more, err = ru.loadPodQuotas(key.Namespace, slices.Concat(ops, guards)); err != nil {
				return nil, err
			}
			ledgers[key.Namespace] = ledger
			guards = append(guards, more...)
		}
		need := quota.PodUsage(&pod.Spec)
		if why := ledger.Refuse(key.Namespace, need); why != "" {
			hint := ledger.Remedy(key.Namespace, need)
			if !by.RejectOverQuota {
				hint += "; without spec.nodeName, the Pod waits for room instead"
			}
			return nil, &reject.Error{Reason: reject.Forbidden, Why: why, Message: "pod/" + key.Name + " exceeded quota: " + why + reject.NothingChanged, Hint: hint}
		}
		ledger.Add(key.Namespace, need, 1)
	}
	return guards, nil
}

// loadPodQuotas returns the current usage of the quotas that a namespace has after ops, and guards
// for those that ops do not write.
func (ru *Rules) loadPodQuotas(namespace string, ops []*logv1.Op) (_ *usage.Ledger, guards []*logv1.Op, err error) {
	rows := ru.Rows().List(object.KindResourceQuota, namespace, "")
	written := map[state.Key]bool{}
	for _, op := range ops {
		if key := state.KeyOf(op.GetKey()); key.Kind == object.KindResourceQuota && key.Namespace == namespace {
			rows = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return row.Key == key })
			written[key] = true
			if row := object.Written(op); row != nil {
				rows = append(rows, row)
			}
		}
	}
	var quotas []*corev1.ResourceQuota
	for _, row := range rows {
		q, err := object.Decode[corev1.ResourceQuota](row)
		if err != nil {
			return nil, nil, err
		}
		if len(quota.ForPods(q).Bounds) == 0 {
			continue
		}

		quotas = append(quotas, q)
		if written[row.Key] {
			continue
		}
		op, err := object.Put(q, row.Version)
		if err != nil {
			return nil, nil, err
		}
		guards = append(guards, op)
	}
	if len(quotas) == 0 {
		return new(usage.Ledger), nil, nil
	}
	return quota.NewLedger(namespace, quotas, quota.Charges(ru.podsIn(namespace))), guards, nil
}
