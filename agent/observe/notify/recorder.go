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
// message, and also records the outages that end before they would be reported. Without a real target it
// records only outages, so that a healthy cluster is not sampled.
type recorder struct {
	*Notifier
	stored  *cluster.IncidentLog
	tracker tracker
	short   shortOutages

	watched      *state.Mirror
	failing      map[state.Key]bool // nodes and workloads
	lastNodeDown time.Time          // monotonic
}

func (n *Notifier) newRecorder() *recorder {
	selectors := []state.Selector{{Kind: object.KindNode}}
	for _, kind := range object.Kinds() {
		if kind.Pods.RollOut == object.Yes {
			selectors = append(selectors, state.Selector{Kind: kind.Name})
		}
	}

	r := &recorder{Notifier: n, short: shortOutages{}, watched: n.cfg.Consensus.Store().Mirror(selectors...), failing: map[state.Key]bool{}}
	r.stored = &cluster.IncidentLog{ObjectMeta: metav1.ObjectMeta{Name: cluster.IncidentLogName, UID: "incident-log"}}
	if logs := list[cluster.IncidentLog](n, cluster.KindIncidentLog); len(logs) > 0 {
		r.stored = logs[0]
	}

	r.tracker = tracker{after: gatherTime, incidents: slices.Clone(r.stored.Tracked)}
	return r
}

// needsSamples reports whether a workload is failing, a node has recently been down, or an outage has yet to end.
func (r *recorder) needsSamples() bool {
	removed, changed := r.watched.Update()
	for _, row := range removed {
		delete(r.failing, row.Key)
	}
	for _, row := range changed {
		delete(r.failing, row.Key)
		if isFailing(row) {
			r.failing[row.Key] = true
		}
	}

	for key := range r.failing {
		if key.Kind == object.KindNode {
			r.lastNodeDown = time.Now()
		}
	}
	return len(r.failing) > 0 || time.Since(r.lastNodeDown) < maxHold || len(r.tracker.incidents) > 0 || len(r.short) > 0
}

// isFailing reports whether a node is down, or the status of a workload shows a problem.
func isFailing(row *state.Row) bool {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return false // status reports the error
	}
	if node, ok := obj.(*corev1.Node); ok {
		return core.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionUnknown
	}

	noPods := func() []*corev1.Pod { return nil } // they only add details
	return len(object.KindOf(obj).Health(obj, noPods).Problems) > 0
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
	if r.stored.Last == nil {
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
