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
	"github.com/skein-dev/skein/cli/internal/clierr"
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

// A Reservation excludes other applies and undos of a project, from Acquire until End or Close.
type Reservation struct {
	*cmdutil.Session
	cluster *client.Cluster
	Wait    *wait.Waiter
	ID      string // of the release

	Granted   bool
	ByCluster bool   // the cluster runs the release
	Base      string // identifies the accepted project; empty on older clusters
	Denied    bool   // the user may not record releases

	ctx      context.Context // canceled with a *clierr.Failure if another command takes over
	cancel   context.CancelCauseFunc
	stop     chan struct{}
	renewals sync.WaitGroup
}

// Acquire waits until no other apply or undo is changing the project. On a cluster that has no
// releases, and for a user who may not reserve the project, the result is not Granted.
func (q *Queue) Acquire(ctx context.Context) (*Reservation, error) {
	r := &Reservation{Session: q.wait.Session, cluster: q.wait.Cluster, Wait: q.wait, ID: rand.Text(), stop: make(chan struct{})}
	if err := r.acquire(ctx, q); err != nil || !r.Granted {
		return r, err
	}

	r.ctx, r.cancel = context.WithCancelCause(ctx)
	r.renewals.Go(r.renew)
	return r, nil
}

// Context returns a context that is canceled, with a *clierr.Failure as its cause, if another command
// takes over. The project must be reserved.
func (r *Reservation) Context() context.Context { return r.ctx }

// Request returns the request for a step of this release.
func (r *Reservation) Request(step skeinv1.ReleaseStep) *skeinv1.RecordReleaseRequest {
	return &skeinv1.RecordReleaseRequest{Namespace: r.cluster.Namespace, Id: r.ID, Step: step}
}

func (r *Reservation) acquire(ctx context.Context, q *Queue) error {
	request := r.Request(skeinv1.ReleaseStep_RELEASE_STEP_HOLD)
	compared := "" // the release with which q.hasChanges has last compared the files
	for {
		resp, err := r.cluster.RecordRelease(client.Idempotent(ctx), request)
		owner := resp.GetHeldBy()
		switch {
		case client.IsUnimplemented(err), resp.GetUnsupported():
			return nil
		case connect.CodeOf(err) == connect.CodePermissionDenied:
			r.Denied = true
			return nil
		case err != nil:
			return err
		case owner == "":
			r.Granted = true
			r.ByCluster = resp.GetRunsReleases()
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
func (r *Reservation) renew() {
	ticker := time.NewTicker(renewInterval)
	defer ticker.Stop()
	for {
		select {
		case <-r.stop:
			return
		case <-ticker.C:
		}

		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), CallTimeout)
		resp, _ := r.cluster.RecordRelease(ctx, r.Request(skeinv1.ReleaseStep_RELEASE_STEP_HOLD)) // the apply's own calls report errors
		cancel()
		if resp.GetHeldBy() != "" {
			r.cancel(TakenOver(resp.GetHeldBy()))
			return
		}
	}
}

// TakenOver returns the error of an apply that has lost its reservation.
func TakenOver(owner string) error {
	return clierr.Failed(`run "skein rollout history" to see the project's releases`,
		"this apply lost contact with the cluster, and %s has taken over", owner)
}

// Outcome classifies the result of an apply that has reserved the project.
func (r *Reservation) Outcome(err error) skeinv1.ReleaseOutcome {
	switch {
	case err == nil && r.Wait.Disabled:
		return skeinv1.ReleaseOutcome_RELEASE_OUTCOME_APPLIED
	case err == nil:
		return skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED
	case r.ctx.Err() != nil, clierr.From(err).Code == clierr.ExitNoLeader:
		return skeinv1.ReleaseOutcome_RELEASE_OUTCOME_INTERRUPTED
	}
	return skeinv1.ReleaseOutcome_RELEASE_OUTCOME_FAILED
}

// End ends the reservation, and records the outcome, the changes and the commit in request. If that fails, the
// leader takes a release that has begun for interrupted.
func (r *Reservation) End(ctx context.Context, request *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	r.Granted = false
	close(r.stop)
	r.renewals.Wait()
	defer r.cancel(nil)

	outcome := request.GetOutcome()
	if outcome == skeinv1.ReleaseOutcome_RELEASE_OUTCOME_INTERRUPTED || outcome == skeinv1.ReleaseOutcome_RELEASE_OUTCOME_UNSPECIFIED {
		var cancel context.CancelFunc
		ctx, cancel = interrupt.Cleanup(ctx, CallTimeout)
		defer cancel()
	}

	request.Namespace = r.cluster.Namespace
	request.Id = r.ID
	request.Step = skeinv1.ReleaseStep_RELEASE_STEP_END
	return r.cluster.RecordRelease(client.Idempotent(ctx), request)
}

// Close ends the reservation without an outcome, unless it has ended.
func (r *Reservation) Close(ctx context.Context) {
	if r.Granted {
		_, _ = r.End(ctx, &skeinv1.RecordReleaseRequest{}) // otherwise the reservation expires
	}
}
