package nodehealth

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// setReadyCondition returns an operation that sets a Node's Ready condition, and reports whether
// the condition changes. When an outage ends, it records the outage on the Node, where every node
// can read it.
func setReadyCondition(row *state.Row, status corev1.ConditionStatus, reason, message string, now time.Time) (op *logv1.Op, changed bool, err error) {
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, false, err
	}
	cond := corev1.NodeCondition{
		Type: corev1.NodeReady, Status: status, Reason: reason, Message: message,
		LastHeartbeatTime: controller.Stamp(now), LastTransitionTime: controller.Stamp(now),
	}
	found := false
	for i := range n.Status.Conditions {
		cur := &n.Status.Conditions[i]
		if cur.Type != corev1.NodeReady {
			continue
		}
		if cur.Status == status && cur.Reason == reason {
			return nil, false, nil
		}
		if wasAway(cur.Reason) && !wasAway(reason) { // the node may be back but not ready yet
			object.RecordNodeLoss(n, object.NodeLoss{Reason: cur.Reason, Why: cur.Message, From: cur.LastTransitionTime.Time, To: cond.LastTransitionTime.Time})
		}
		*cur = cond
		found = true
	}
	if !found {
		n.Status.Conditions = append(n.Status.Conditions, cond)
	}
	op, err = object.Put(n, row.Version)
	return op, err == nil, err
}

// wasAway reports whether a Ready condition's reason indicates an outage, that is, a lost node or a
// stopped agent.
func wasAway(reason string) bool {
	return reason == object.ReasonNodeLost || reason == object.ReasonAgentGone
}

// setReady commits a node's Ready condition, unless it is unchanged or the Node was deleted.
func (c *Monitor) setReady(ctx context.Context, name string, status corev1.ConditionStatus, reason, message string) error {
	for attempt := 0; ; attempt++ {
		row, ok := c.Store.Get(state.Key{Kind: object.KindNode, Name: name})
		if !ok {
			return nil
		}
		op, changed, err := setReadyCondition(row, status, reason, message, c.Now())
		if err != nil || !changed {
			return err
		}
		if _, err = c.Commit(ctx, []*logv1.Op{op}); controller.IsConflict(err) && attempt < 10 {
			continue
		}
		if err == nil {
			eventType := corev1.EventTypeNormal
			if status != corev1.ConditionTrue {
				eventType = corev1.EventTypeWarning
			}
			c.Events.Eventf(controller.AboutNode(name, row.UID), eventType, reason, "%s", message)
		}
		return err
	}
}
