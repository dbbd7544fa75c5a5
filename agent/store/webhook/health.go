package webhook

import (
	"context"
	"sync"
	"time"

	v1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/consensus/state"
)

const (
	// maxCallsWhileFailing limits the concurrent calls of a webhook whose last call timed out or
	// failed slowly. Requests that wait for it must not use up the API's capacity.
	maxCallsWhileFailing = 8
	slowFailure          = 500 * time.Millisecond
	// failureLifetime is how long a failed call is reported if no other call follows.
	failureLifetime = 10 * time.Minute
)

// health records the outcome of the last call of a webhook.
type health struct {
	mu      sync.Mutex
	pending int
	err     error
	slow    bool
	at      time.Time
}

// observe runs call and records its result, unless the caller has given up.
func (h *health) observe(ctx context.Context, call func() error) error {
	h.mu.Lock()
	if err := h.err; err != nil && h.slow && h.pending >= maxCallsWhileFailing {
		h.mu.Unlock()
		return err
	}
	h.pending++
	h.mu.Unlock()

	start := time.Now()
	err := call()

	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending--
	if ctx.Err() == nil {
		h.err = err
		h.at = time.Now()
		h.slow = time.Since(start) > slowFailure
	}
	return err
}

func (h *health) recentFailure() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.at) > failureLifetime {
		return nil
	}
	return h.err
}

// A Failure describes an admission webhook that does not work.
type Failure struct {
	Configuration state.Key
	Webhook       string
	Service       *v1.ServiceReference // nil for a URL
	Blocks        bool                 // matching requests are refused
	Err           error
}

// Failures returns the webhooks that have no ready endpoint, or whose last call from this node has
// recently failed. It calls no webhook.
func (a *Admitter) Failures() (out []Failure) {
	for _, h := range a.hooks() {
		if err := a.failure(h); err != nil && len(h.Rules) > 0 {
			out = append(out, Failure{h.configuration, h.Name, h.ClientConfig.Service, *h.FailurePolicy == v1.Fail, err})
		}
	}
	return out
}

func (a *Admitter) failure(h *hook) error {
	if ref := h.ClientConfig.Service; ref != nil {
		if _, err := a.cfg.Client.endpoints(ref); err != nil {
			return err
		}
	}
	return h.health.recentFailure()
}
