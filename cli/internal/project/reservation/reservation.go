// Package reservation keeps other applies and undos away from a Compose project while an apply works on
// it.
package reservation

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// renewInterval is how often an apply renews its reservation. The leader allows five times as long.
	renewInterval = 3 * time.Second
	// CallTimeout limits a call that Ctrl-C does not cancel.
	CallTimeout = 5 * time.Second
)

// A Reservation excludes other applies and undos of a project, from Acquire until Confirm or Close.
type Reservation struct {
	*cmdutil.Session
	cluster *client.Cluster
	Wait    *wait.Waiter
	ID      string // of the release

	// Granted is false for a user who may change only some of the project's workloads. The leader then
	// excludes other work only once it has the release.
	Granted bool
	Base    string // identifies the accepted project

	stop     chan struct{}
	renewals sync.WaitGroup
}

// Acquire waits until no other apply or undo is changing the project.
func (q *Queue) Acquire(ctx context.Context) (*Reservation, error) {
	r := &Reservation{Session: q.wait.Session, cluster: q.wait.Cluster, Wait: q.wait, ID: rand.Text(), stop: make(chan struct{})}
	if err := r.acquire(ctx, q); err != nil || !r.Granted {
		return r, err
	}

	r.renewals.Go(func() { r.renew(context.WithoutCancel(ctx)) })
	return r, nil
}

func (r *Reservation) request(step skeinv1.ReleaseStep) *skeinv1.RecordReleaseRequest {
	return &skeinv1.RecordReleaseRequest{Namespace: r.cluster.Namespace, Id: r.ID, Step: step}
}

func (r *Reservation) acquire(ctx context.Context, q *Queue) error {
	request := r.request(skeinv1.ReleaseStep_RELEASE_STEP_HOLD)
	compared := "" // the release with which q.hasChanges has last compared the files
	for {
		resp, err := r.cluster.RecordRelease(client.Idempotent(ctx), request)
		owner := resp.GetHeldBy()
		switch {
		case connect.CodeOf(err) == connect.CodePermissionDenied:
			return nil
		case err != nil:
			return err
		case owner == "":
			r.Granted = true
			r.Base = resp.GetBase()
			return nil
		case resp.GetInterruptible() && owner != compared:
			compared = owner
			request.Interrupt = q.hasChanges(ctx)
			if request.GetInterrupt() {
				fmt.Fprintf(r.Stderr, "note: interrupting %s, because this apply has other changes\n", textutil.Sanitize(owner))
			}
			continue
		}

		if err := q.waitFor(ctx, &BusyError{Owner: owner, Hint: resp.GetHeldHint()}, pollInterval); err != nil {
			return err
		}
	}
}

// renew keeps the reservation until stop is closed. It never abandons a call, which could otherwise take
// the reservation again after the apply has ended it.
func (r *Reservation) renew(ctx context.Context) {
	ticker := time.NewTicker(renewInterval)
	defer ticker.Stop()
	for {
		select {
		case <-r.stop:
			return
		case <-ticker.C:
		}

		ctx, cancel := context.WithTimeout(ctx, CallTimeout)
		resp, _ := r.cluster.RecordRelease(ctx, r.request(skeinv1.ReleaseStep_RELEASE_STEP_HOLD)) // the apply's own calls report errors
		cancel()
		if resp.GetHeldBy() != "" {
			return // the leader checks the submission too
		}
	}
}

// Confirm ends the reservation after an apply without changes has found all services ready. The newest
// release may then count as a success after all.
func (r *Reservation) Confirm(ctx context.Context) {
	if !r.Wait.Disabled {
		r.end(ctx, skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED)
	}
}

// Close ends the reservation, unless it has ended.
func (r *Reservation) Close(ctx context.Context) {
	r.end(ctx, skeinv1.ReleaseOutcome_RELEASE_OUTCOME_UNSPECIFIED)
}

func (r *Reservation) end(ctx context.Context, outcome skeinv1.ReleaseOutcome) {
	if !r.Granted {
		return
	}
	r.Granted = false
	close(r.stop)
	r.renewals.Wait()

	ctx, cancel := interrupt.Cleanup(ctx, CallTimeout)
	defer cancel()
	request := r.request(skeinv1.ReleaseStep_RELEASE_STEP_END)
	request.Outcome = outcome
	_, _ = r.cluster.RecordRelease(client.Idempotent(ctx), request) // otherwise the reservation expires
}
