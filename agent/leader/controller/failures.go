package controller

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Consecutive failures after which an Event is recorded. Conflicts are normal under load, so they
// are only reported after about 20 s of retries.
const (
	reportErrorsAfter    = 3
	reportConflictsAfter = 10
)

// ReportFailures makes c record a Warning Event whenever it fails repeatedly on a key, and a Normal
// Event when it recovers. The Event is about the object that the key identifies, or about the
// leader's Node if there is no such object. ReportFailures must be called before c runs.
func (t *Term) ReportFailures(c *Controller) {
	if c.Queue == t.Events.queue {
		return // a failure to write Events cannot be reported in an Event
	}
	type streak struct {
		failures int
		reported bool
	}
	streaks := map[state.Key]streak{} // used only by the queue's goroutine
	inner := c.Reconcile
	c.Reconcile = func(ctx context.Context, key state.Key) error {
		err := inner(ctx, key)
		s := streaks[key]
		switch {
		case ctx.Err() != nil, errors.Is(err, consensus.ErrNotLeader), errors.Is(err, consensus.ErrUncertain):
			// The term is ending, and the next leader retries.
		case reconcile.Failed(err):
			s.failures++
			if s.failures >= reportConflictsAfter || s.failures >= reportErrorsAfter && !IsConflict(err) {
				s.reported = true
				t.Events.Eventf(t.subjectOf(key), corev1.EventTypeWarning, core.ReasonReconcileFailed,
					"the %s controller is failing and will retry: %s", c.Name, kind.ClipTo(err.Error(), 1000))
			}
			streaks[key] = s
		default:
			if s.reported {
				t.Events.Eventf(t.subjectOf(key), corev1.EventTypeNormal, core.ReasonReconcileRecovered, "the %s controller has recovered", c.Name)
			}
			delete(streaks, key)
		}
		return err
	}
}

// subjectOf returns the object that key identifies, or the leader's Node if there is no such
// object.
func (t *Term) subjectOf(key state.Key) Subject {
	row, exists := t.Store.Get(key)
	if k, known := object.KindNamed(key.Kind); exists && known && !k.Internal {
		return Subject{Kind: k.Name, ApiVersion: k.APIVersion, Namespace: key.Namespace, Name: key.Name, Uid: row.UID}
	}
	about := AboutNode(t.Name, "")
	if row, ok := t.Store.Get(state.Key{Kind: object.KindNode, Name: t.Name}); ok {
		about.Uid = row.UID
	}
	return about
}
