package notify

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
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
// message, and also records the outages that end before they would be reported. Without a real target it
// records only outages, so that a healthy cluster is not sampled.
type recorder struct {
	*Notifier
	stored  *cluster.IncidentLog
	tracker tracker
	short   shortOutages

	watched      *state.Mirror
	down         map[state.Key]bool // nodes and workloads
	lastNodeDown time.Time          // monotonic
}

func (n *Notifier) newRecorder() *recorder {
	var selectors []state.Selector
	for _, kind := range []string{object.KindNode, object.KindDeployment, object.KindStatefulSet, object.KindDaemonSet} {
		selectors = append(selectors, state.Selector{Kind: kind})
	}

	r := &recorder{Notifier: n, short: shortOutages{}, watched: n.cfg.Consensus.Store().Mirror(selectors...), down: map[state.Key]bool{}}
	r.stored = &cluster.IncidentLog{ObjectMeta: metav1.ObjectMeta{Name: cluster.IncidentLogName, UID: "incident-log"}}
	if logs := list[cluster.IncidentLog](n, cluster.KindIncidentLog); len(logs) > 0 {
		r.stored = logs[0]
	}

	r.tracker = tracker{after: gatherTime, incidents: slices.Clone(r.stored.Tracked)}
	return r
}

// needsSamples reports whether a workload is down, a node has recently been, or an outage has yet to end.
func (r *recorder) needsSamples() bool {
	removed, changed := r.watched.Update()
	for _, row := range removed {
		delete(r.down, row.Key)
	}
	for _, row := range changed {
		delete(r.down, row.Key)
		if isDown(row) {
			r.down[row.Key] = true
		}
	}

	for key := range r.down {
		if key.Kind == object.KindNode {
			r.lastNodeDown = time.Now()
		}
	}
	return len(r.down) > 0 || time.Since(r.lastNodeDown) < maxHold || len(r.tracker.incidents) > 0 || len(r.short) > 0
}

// isDown reports whether a node has failed, or a workload has Pods of which none is ready.
func isDown(row *state.Row) bool {
	obj, _ := object.DecodeAny(row) // status reports the error
	switch obj := obj.(type) {
	case *corev1.Node:
		return core.NodeCondition(obj, corev1.NodeReady).Status == corev1.ConditionUnknown
	case *appsv1.Deployment:
		return obj.Status.Replicas > 0 && obj.Status.ReadyReplicas == 0
	case *appsv1.StatefulSet:
		return obj.Status.Replicas > 0 && obj.Status.ReadyReplicas == 0
	case *appsv1.DaemonSet:
		return obj.Status.DesiredNumberScheduled > 0 && obj.Status.NumberReady == 0
	}
	return false
}

// pause forgets the problems of the last sample, because the next one may be days later.
func (r *recorder) pause() { r.tracker = tracker{after: gatherTime} }

func (r *recorder) observe(ctx context.Context, s sample, outagesOnly bool) {
	s.silences = nil
	s.problems = recordable(s.problems, outagesOnly)
	r.tracker.observe(s)

	if ended := r.short.observe(s, r.tracker.incidents); ended != nil {
		r.stored.Last = ended
	}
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
func recordable(problems []Problem, outagesOnly bool) (out []Problem) {
	for _, p := range problems {
		routine := p.Notice && p.Headline == ""
		if routine || strings.HasPrefix(p.Object, targetPrefix) {
			continue
		}

		if outagesOnly && !p.interrupts() && !p.Notice {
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
