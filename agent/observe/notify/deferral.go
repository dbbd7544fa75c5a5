package notify

import (
	"context"
	"errors"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// maxDeferrals limits the retries for recipients that a mail server has deferred to about an hour.
const maxDeferrals = int(time.Hour / maxBackoff)

// A deferral is an email that some recipients have received, and that the server may accept for the
// others later, as with greylisting. The incident does not wait for them, so that a full mailbox
// delays no message to the other recipients. Deferrals are not stored, and end with the term.
type deferral struct {
	message *delivery.Message
	to      []string
	retries int
	next    time.Time
}

func (s *sender) postpone(d deferral) {
	if d.retries < maxDeferrals {
		d.retries++
		d.next = time.Now().Add(maxBackoff)
		s.deferred = append(s.deferred, d)
	}
}

// deferralDue returns a channel that receives when the first deferral is due, or nil.
func (s *sender) deferralDue() <-chan time.Time {
	if len(s.deferred) == 0 {
		return nil
	}
	return time.After(time.Until(s.deferred[0].next))
}

// retryDeferred sends the first deferred message to the recipients that still lack it.
func (s *sender) retryDeferred(ctx context.Context) {
	d := s.deferred[0]
	s.deferred = s.deferred[1:]
	target := *s.target
	target.Spec.To = d.to
	err := s.attempt(ctx, &target, d.message)
	partial, ok := errors.AsType[*delivery.PartialError](err)
	if ok {
		d.to = partial.Rejected
	}
	if err != nil && (!ok || partial.Temporary) {
		s.postpone(d)
	}
}
