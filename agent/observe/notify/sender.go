package notify

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// targetPrefix begins the Object of a target's problems.
const targetPrefix = "notificationtarget/"

// A sender delivers the messages of one target. Replacing a target changes its UID, and thereby
// replaces the sender.
type sender struct {
	*Notifier
	target *cluster.NotificationTarget // used only by the sender's goroutine
	self   string                      // the target, as the object of a problem
	wake   chan struct{}
	stop   context.CancelFunc
	// deferred is used only by the sender's goroutine. It is sorted by next.
	deferred []deferral
	// newOutcome is set while the error in the target's status is newer than the stored one, which a
	// successful test message clears. It is used only by the sender's goroutine.
	newOutcome bool

	mu      sync.Mutex
	tracker tracker
}

func (n *Notifier) startSender(ctx context.Context, t *cluster.NotificationTarget, running *sync.WaitGroup) *sender {
	s := &sender{Notifier: n, target: t, wake: make(chan struct{}, 1)}
	s.tracker = tracker{after: t.Spec.After.Duration, incidents: slices.Clone(t.Status.Incidents)}
	ctx, s.stop = context.WithCancel(ctx)
	if t.Spec.Type == delivery.Heartbeat {
		running.Go(func() { s.sendHeartbeats(ctx) })
		return s
	}
	s.self = targetPrefix + t.Name
	running.Go(func() { s.sendMessages(ctx) })
	return s
}

func (s *sender) observe(current sample) {
	if s.self == "" { // a heartbeat has no incidents
		return
	}
	current.problems = slices.DeleteFunc(slices.Clone(current.problems), func(p Problem) bool { return p.Object == s.self })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.observe(current)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *sender) sendMessages(ctx context.Context) {
	status := &s.target.Status
	for failures := 0; ctx.Err() == nil; {
		s.mu.Lock()
		status.Incidents = slices.Clone(s.tracker.incidents)
		s.mu.Unlock()
		due := dueMessages(status.Incidents, s.target.Spec.Label)
		if len(due) == 0 && failures > 0 { // the messages that failed have expired
			status.Error = ""
			s.newOutcome = true
			failures = 0
		}
		if !s.save(ctx) {
			sleep(ctx, minBackoff)
			continue
		}
		if len(due) == 0 {
			select {
			case <-ctx.Done():
			case <-s.wake:
			case <-s.deferralDue():
				s.retryDeferred(ctx)
			}
			continue
		}
		m := due[failures%len(due)] // a message that the target rejects must not block the others
		if !s.send(ctx, m) {
			s.save(ctx) // retried with the next attempt
			sleep(ctx, backoff(failures))
			failures++
			continue
		}
		status.LastSent = metav1.NewTime(s.cfg.Now()).Rfc3339Copy()
		failures = 0
		s.mu.Lock()
		s.tracker.acknowledge(m)
		s.mu.Unlock()
	}
}

// sendHeartbeats commits only a change of the outcome, so that heartbeats stay out of the log.
func (s *sender) sendHeartbeats(ctx context.Context) {
	for failures := 0; ; {
		delay := heartbeatInterval
		if s.send(ctx, &delivery.Message{}) {
			failures = 0
		} else {
			delay = min(delay, backoff(failures))
			failures++
		}
		s.save(ctx) // retried with the next heartbeat
		if !sleep(ctx, delay) {
			return
		}
	}
}

// send makes one attempt, and reports whether any recipient has received the message.
func (s *sender) send(ctx context.Context, m *delivery.Message) bool {
	err := s.attempt(ctx, s.target, m)
	partial, ok := errors.AsType[*delivery.PartialError](err)
	if ok && partial.Temporary {
		s.postpone(deferral{message: m, to: partial.Rejected})
	}
	return err == nil || ok
}

// attempt sends a message to t, and records the outcome in the status of the sender's target.
func (s *sender) attempt(ctx context.Context, t *cluster.NotificationTarget, m *delivery.Message) error {
	err := s.cfg.Send(ctx, t, m)
	s.newOutcome = true
	status := &s.target.Status
	switch {
	case err == nil:
		status.Error = ""
	case ctx.Err() == nil:
		if status.Error == "" {
			s.log.Warn("cannot deliver notification", "target", s.target.Name, "err", err)
		}
		status.Error = delivery.Line(err.Error(), maxLine)
	}
	return err
}

var errReplaced = errors.New("the target was removed or replaced")

// save commits the target's status if it has changed, and reports whether it is stored.
func (s *sender) save(ctx context.Context) bool {
	err := s.commit(ctx)
	if err == nil {
		s.newOutcome = false
	} else if ctx.Err() == nil {
		s.log.Debug("cannot record notifications", "target", s.target.Name, "err", err)
	}
	return err == nil
}

func (s *sender) commit(ctx context.Context) error {
	row, ok := s.cfg.Consensus.Store().Get(object.KeyOf(s.target))
	if !ok || row.UID != string(s.target.UID) {
		return errReplaced
	}
	if !s.newOutcome {
		stored, err := object.Decode[cluster.NotificationTarget](row)
		if err != nil {
			return err
		}
		s.target.Status.Error = stored.Status.Error
	}
	op, err := object.Put(s.target, row.Version)
	if err != nil || bytes.Equal(op.GetPut().GetBody(), row.Body) {
		return err
	}
	_, err = s.cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
	return err
}
