package client

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// repeatTimeout limits how long an operation is repeated while the cluster changes its leader.
	repeatTimeout = 20 * time.Second
	// maxCharge is how much of repeatTimeout one attempt can use up. A long transfer that fails at its
	// end must still be repeated.
	maxCharge    = 5 * time.Second
	firstBackoff = 250 * time.Millisecond
	maxBackoff   = 2 * time.Second
)

// A repeater repeats the operations of one command that a change of the leader has interrupted.
type repeater struct {
	notify    func(notice string) // nil disables repetition
	sawLeader atomic.Bool         // a server that knew a leader has answered
}

// An attempt records what became of the requests of one try.
type attempt struct {
	sent    atomic.Bool // a request has reached a server
	refused atomic.Bool // the last response guarantees that its request had no effect
}

type attemptKey struct{}

// mayHaveApplied reports whether a failed request may have changed the cluster.
func (a *attempt) mayHaveApplied() bool { return a.sent.Load() && !a.refused.Load() }

// observingTransport passes the facts about each response to a repeater.
type observingTransport struct {
	base     http.RoundTripper
	repeater *repeater
}

func (t observingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.base.RoundTrip(r)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode == http.StatusOK && resp.Header.Get(apiservers.HeaderNoLeader) == "" {
		t.repeater.sawLeader.Store(true)
	}
	if a, ok := r.Context().Value(attemptKey{}).(*attempt); ok {
		a.refused.Store(hadNoEffect(resp))
	}
	return resp, nil
}

// run calls try until it succeeds, mayRepeat returns false or repeatTimeout has passed. If it gives
// up, it prefers the error of an attempt that may have had an effect to one that denies any.
func (r *repeater) run(ctx context.Context, quiet bool, try func(context.Context) error, mayRepeat func(*attempt, error) bool) error {
	var uncertain error
	var spent time.Duration
	for backoff := firstBackoff; ; backoff = min(2*backoff, maxBackoff) {
		a := &attempt{}
		tryCtx := context.WithValue(ctx, attemptKey{}, a)
		tryCtx = httptrace.WithClientTrace(tryCtx, &httptrace.ClientTrace{WroteHeaders: func() { a.sent.Store(true) }})
		start := time.Now()
		err := try(tryCtx)
		if err == nil || r.notify == nil || ctx.Err() != nil || !IsTransient(err) {
			return err
		}

		// A cluster that has never been reached is more likely misconfigured than electing a leader.
		first := spent == 0
		if first && !a.sent.Load() && !r.sawLeader.Load() || !mayRepeat(a, err) {
			return err
		}
		// Later errors may concern any node, because the new leader may still call the former one.
		if first && !leaderLost(err) {
			return err
		}
		if uncertain == nil && a.mayHaveApplied() {
			uncertain = err
		}
		if first && !quiet {
			r.notify("the cluster is not responding; retrying for up to " + repeatTimeout.String())
		}

		spent += min(time.Since(start), maxCharge) + backoff
		if spent < repeatTimeout && Sleep(ctx, backoff) {
			continue
		}
		switch {
		case errors.Is(ctx.Err(), context.Canceled):
			return ctx.Err()
		case uncertain != nil:
			return uncertain
		}
		return err
	}
}

// Repeat calls try, and calls it again if it loses the leader, for as long as a change of the leader
// may take. It is for streams; unary calls are repeated without it. try must be safe to repeat even if
// its last call has had its effect, or else return its error through Final.
func (c *Cluster) Repeat(ctx context.Context, try func(context.Context) error) error {
	r := c.repeater
	if r == nil {
		r = &repeater{}
	}

	err := r.run(ctx, false, func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx) // ends the streams of a failed attempt
		defer cancel()
		return try(ctx)
	}, func(_ *attempt, err error) bool {
		_, final := errors.AsType[finalError](err)
		return !final
	})
	if final, ok := errors.AsType[finalError](err); ok {
		return final.error
	}
	return err
}

type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Final makes Repeat return err instead of trying again.
func Final(err error) error { return finalError{err} }

type idempotentKey struct{}

// Idempotent marks the unary calls of ctx as safe to repeat even if they have had their effect.
func Idempotent(ctx context.Context) context.Context {
	return context.WithValue(ctx, idempotentKey{}, true)
}

// isIdempotent reports whether a write has the same effect if it is sent twice.
func isIdempotent(ctx context.Context, request any) bool {
	r, ok := request.(*skeinv1.ApplyRequest)
	if !ok {
		return ctx.Value(idempotentKey{}) != nil
	}

	// A second request would fail the first two preconditions. It would also create a second object
	// with a generated name, and run a Job again that has finished and been deleted.
	return !r.GetCreateOnly() && !r.GetIfUnchanged() &&
		!bytes.Contains(r.GetManifest(), []byte("generateName")) && !bytes.Contains(r.GetManifest(), []byte("ttlSecondsAfterFinished"))
}

// leaderLost reports whether a transient error concerns the leader or the connection to the cluster,
// rather than a node that the leader has called.
func leaderLost(err error) bool {
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable || connect.CodeOf(err) == connect.CodeCanceled || clierr.From(err).Code == clierr.ExitNoLeader
}

// intercept repeats unary calls where that is safe.
func (r *repeater) intercept(next connect.ClientFunc) connect.ClientFunc {
	return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
		if spec.StreamType != connect.StreamTypeUnary || r.notify == nil {
			return next(ctx, spec)
		}
		return &repeatedCall{repeater: r, ctx: ctx, spec: spec, next: next}, nil
	}
}

// A repeatedCall keeps the request of a unary call, and makes the call in Receive.
type repeatedCall struct {
	*repeater
	ctx     context.Context
	spec    connect.Spec
	next    connect.ClientFunc
	request any
}

func (c *repeatedCall) SendHeaders() error { return nil }
func (c *repeatedCall) CloseSend() error   { return nil }
func (c *repeatedCall) Close() error       { return nil }

func (c *repeatedCall) Send(msg any) error {
	c.request = msg
	return nil
}

func (c *repeatedCall) Receive(msg any) error {
	read := readOnly[c.spec.Procedure] || isDryRun(c.request)
	// Without a leader, a command fails at its first call. It waits only to finish what it has begun.
	begun := c.sawLeader.Load()

	return c.run(c.ctx, read, func(ctx context.Context) error { return c.call(ctx, msg) }, func(a *attempt, _ error) bool {
		if read {
			return begun
		}
		return isIdempotent(c.ctx, c.request) || begun && !a.mayHaveApplied()
	})
}

func (c *repeatedCall) call(ctx context.Context, response any) error {
	stream, err := c.next(ctx, c.spec)
	if err != nil {
		return err
	}

	err = stream.Send(c.request)
	if err == nil {
		err = stream.CloseSend()
	}
	if err == nil {
		err = stream.Receive(response)
	}
	return errors.Join(err, stream.Close())
}
