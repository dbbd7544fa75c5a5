package identity

import (
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"
)

// Renewal timing. A certificate is renewed after a third of its one-week lifetime, so that two
// thirds remain for retries.
const (
	renewAfter   = 3 // 1/3 of the lifetime
	firstRetry   = 10 * time.Second
	maxRetry     = 10 * time.Minute
	renewTimeout = 30 * time.Second
	maxSleep     = time.Hour // timers pause while the host is suspended
)

// RenewFunc requests a new DER-encoded certificate for the node's key. It is also called after the
// old certificate has expired. Peers reject an expired certificate, so the function must then use
// Identity.Reattest.
type RenewFunc func(ctx context.Context, pub crypto.PublicKey) ([]byte, error)

// A Renewer renews a node's certificate before it expires.
type Renewer struct {
	id    *Identity
	renew RenewFunc
	log   *slog.Logger
}

// NewRenewer returns a Renewer for id's certificate.
func NewRenewer(id *Identity, renew RenewFunc, logger *slog.Logger) *Renewer {
	return &Renewer{id: id, renew: renew, log: logger.With("component", "identity")}
}

// Run renews the certificate after a third of its lifetime plus jitter, and retries until it
// succeeds. It returns when ctx is done.
func (r *Renewer) Run(ctx context.Context) error {
	for {
		if !r.sleepUntil(ctx, r.due()) {
			return nil
		}
		for retry := firstRetry; ; retry = min(2*retry, maxRetry) {
			err := r.renewOnce(ctx)
			if err == nil {
				r.log.Info("certificate renewed", "expires", r.id.Expires())
				break
			}
			if ctx.Err() != nil {
				return nil //nolint:nilerr // shutting down
			}
			r.log.Warn("certificate renewal failed", "expires", r.id.Expires(), "err", err)
			if !sleep(ctx, retry/2+rand.N(retry/2)) {
				return nil
			}
		}
	}
}

// due returns when to renew the current certificate. It adds jitter of up to a twelfth of the
// lifetime, so that nodes that were created together do not renew together.
func (r *Renewer) due() time.Time {
	leaf := r.id.cert.Load().Leaf
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	return leaf.NotBefore.Add(lifetime/renewAfter + rand.N(lifetime/(4*renewAfter)))
}

func (r *Renewer) renewOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	der, err := r.renew(ctx, r.id.Public())
	if err != nil {
		return err
	}
	oldExpiry := r.id.Expires()
	if err := r.id.SetCertificate(der); err != nil {
		return err
	}
	if !r.id.Expires().After(oldExpiry) {
		return fmt.Errorf("new certificate expires at %s, no later than the old one", r.id.Expires())
	}
	return nil
}

// sleepUntil waits until the wall clock reaches at, even if the clock is changed or the host is
// suspended.
func (r *Renewer) sleepUntil(ctx context.Context, at time.Time) bool {
	for at = at.Round(0); ; {
		remaining := at.Sub(r.id.now().Round(0))
		if remaining <= 0 {
			return true
		}
		if !sleep(ctx, min(remaining, maxSleep)) {
			return false
		}
	}
}
