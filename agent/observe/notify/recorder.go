package notify

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

var incidentLogKey = state.Key{Kind: cluster.KindIncidentLog, Name: cluster.IncidentLogName}

// A recorder maintains the IncidentLog during one term. It acts like a target that accepts every
// message. Without a real target it records only the failures of nodes, so that a healthy cluster is
// not sampled.
type recorder struct {
	*Notifier
	stored  *cluster.IncidentLog
	tracker tracker

	nodes    *state.Mirror
	down     map[string]bool
	lastDown time.Time // monotonic
}

func (n *Notifier) newRecorder() *recorder {
	r := &recorder{Notifier: n, nodes: n.cfg.Consensus.Store().Mirror(state.Selector{Kind: object.KindNode}), down: map[string]bool{}}
	r.stored = &cluster.IncidentLog{ObjectMeta: metav1.ObjectMeta{Name: cluster.IncidentLogName, UID: "incident-log"}}
	if logs := list[cluster.IncidentLog](n, cluster.KindIncidentLog); len(logs) > 0 {
		r.stored = logs[0]
	}

	r.tracker = tracker{after: gatherTime, incidents: slices.Clone(r.stored.Tracked)}
	return r
}

// needsSamples reports whether a node has recently been down, or a recorded incident has yet to end.
func (r *recorder) needsSamples() bool {
	removed, changed := r.nodes.Update()
	for _, row := range removed {
		delete(r.down, row.Key.Name)
	}
	for _, row := range changed {
		delete(r.down, row.Key.Name)
		node, err := object.Decode[corev1.Node](row) // status reports the error
		if err == nil && core.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionUnknown {
			r.down[node.Name] = true
		}
	}

	if len(r.down) > 0 {
		r.lastDown = time.Now()
	}
	return time.Since(r.lastDown) < maxHold || len(r.tracker.incidents) > 0
}

func (r *recorder) observe(ctx context.Context, s sample, nodesOnly bool) {
	s.silences = nil
	s.problems = recordable(s.problems, nodesOnly)
	r.tracker.observe(s)

	for _, in := range r.tracker.incidents {
		r.record(in)
	}
	for _, m := range dueMessages(r.tracker.incidents, "") {
		r.tracker.acknowledge(m)
	}
	r.stored.Tracked = r.tracker.incidents

	if err := r.commit(ctx); err != nil && ctx.Err() == nil {
		r.log.Debug("cannot record the last incident", "err", err) // retried with the next sample
	}
}

// recordable omits the problems of targets, and routine notices such as that of an update.
func recordable(problems []Problem, nodesOnly bool) (out []Problem) {
	for _, p := range problems {
		routine := p.Notice && p.Headline == ""
		if routine || strings.HasPrefix(p.Object, targetPrefix) {
			continue
		}

		nodeDown := strings.HasPrefix(p.Object, "node/") && p.ID == p.Object+":"+core.TopicNodeDown
		if nodesOnly && !nodeDown && !p.Notice {
			p.Transient = true
		}
		p.Log = nil // reading logs requires a permission of its own
		out = append(out, p)
	}
	return out
}

// record makes a new incident the last one, or updates the last one.
func (r *recorder) record(in cluster.Incident) {
	switch last := r.stored.Last; {
	case !in.Sent:
		r.stored.Last = &in
	case last != nil && last.ID == in.ID && last.Problem == in.Problem:
		last.Impacts = in.Impacts
		last.Ended = in.Ended
	}
}

func (r *recorder) commit(ctx context.Context) error {
	if r.stored.Last == nil || r.cfg.Format() < cluster.FormatIncidentLog {
		return nil
	}

	op, err := object.Put(r.stored, object.AnyVersion)
	if err != nil {
		return err
	}
	if row, ok := r.cfg.Consensus.Store().Get(incidentLogKey); ok && bytes.Equal(op.GetPut().GetBody(), row.Body) {
		return nil
	}
	_, err = r.cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
	return err
}
