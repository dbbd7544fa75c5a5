package bootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const hintToken = "make one on a machine of the cluster with \"skein token create\""

const (
	joinTimeout  = 15 * time.Second // for one node to answer a join request
	seekPatience = 3 * time.Second  // for the others to say whether there is a cluster

	// Bounds of the backoff between attempts to join.
	minJoinBackoff = 250 * time.Millisecond
	maxJoinBackoff = 8 * time.Second
)

// checkToken refuses a token that will never let a machine in.
func checkToken(text string, now time.Time) error {
	token, err := identity.ParseToken(text)
	if err == nil && token.Person {
		err = identity.ErrTokenKind
	}
	if err == nil {
		err = token.Usable(now)
	}
	if err != nil {
		return &UsageError{Text: "join: " + err.Error(), Hint: hintToken}
	}
	return nil
}

func (e *Enrollment) newcomer() (identity.Newcomer, error) {
	key, err := identity.EnsureKey(IdentityDir(e.DataDir), rand.Reader)
	if err != nil {
		return identity.Newcomer{}, fmt.Errorf("make this node's key: %w", err)
	}
	return identity.Newcomer{Name: e.Name, Advertise: e.Advertise.String(), Key: key, Dial: e.Dial, Now: e.Now}, nil
}

// initialize makes a new cluster, unless a machine that this one knows of is in one: its
// disk may be new, and the cluster still there.
func (e *Enrollment) initialize(ctx context.Context) (*identity.Identity, error) {
	others, err := identity.Remembered(e.DataDir)
	if err != nil {
		return nil, fmt.Errorf("read where the cluster was: %w", err)
	}
	others = append(slices.Clone(e.Join), others...)
	if len(others) == 0 {
		return e.create()
	}
	self, err := e.newcomer()
	if err != nil {
		return nil, err
	}
	there := e.seek(ctx, self, others)
	if len(there) == 0 {
		e.Logger.Info("no other machine is in a cluster: this one begins it", "asked", others)
		return e.create()
	}
	if e.Token == "" {
		return nil, &UsageError{
			Text: fmt.Sprintf("%s is in a cluster already, and this machine was about to make a second one", there[0]),
			Hint: "to join it, remove the old node there (\"skein node rm " + e.Name + "\") and give a token (\"skein token create\") with --token",
		}
	}
	e.Logger.Info("there is a cluster already: this machine joins it", "by", there)
	e.Join = there
	return e.join(ctx)
}

// seek returns which of some addresses a node of a cluster answers at.
func (e *Enrollment) seek(ctx context.Context, self identity.Newcomer, addrs []string) []string {
	ctx, cancel := context.WithTimeout(ctx, seekPatience)
	defer cancel()
	errs := make([]error, len(addrs))
	var all sync.WaitGroup
	for i, addr := range addrs {
		all.Go(func() { errs[i] = self.Seek(ctx, addr) })
	}
	all.Wait()
	var there []string
	for i, addr := range addrs {
		if errs[i] == nil && addr != e.Advertise.String() {
			there = append(there, addr)
		}
	}
	return there
}

// join joins the cluster through one of the nodes in e.Join. It retries until it succeeds, ctx is
// done, or the cluster refuses permanently, in which case the error is a [UsageError]. The token's
// expiry is such a refusal.
func (e *Enrollment) join(ctx context.Context) (*identity.Identity, error) {
	self, err := e.newcomer()
	if err != nil {
		return nil, err
	}
	res, err := e.retryJoin(ctx, self.Join)
	if err != nil {
		return nil, err
	}
	material, err := identity.FromJoin(e.Name, self.Key, res)
	if err != nil {
		return nil, fmt.Errorf("join: %w", err)
	}
	return identity.Create(IdentityDir(e.DataDir), material)
}

// A joinFunc sends one join request to the node at addr.
type joinFunc func(ctx context.Context, addr, token string) (*skeinv1.JoinResponse, error)

func (e *Enrollment) retryJoin(ctx context.Context, request joinFunc) (*skeinv1.JoinResponse, error) {
	backoff := minJoinBackoff
	for attempt := 1; ; attempt++ {
		res, err := e.tryJoin(ctx, request)
		var permanent *UsageError
		if err == nil || errors.As(err, &permanent) {
			return res, err
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("join: %w", ctx.Err())
		}
		// Jitter spreads out nodes that started together.
		delay := backoff/2 + mathrand.N(backoff/2) //nolint:gosec // not a secret
		e.Logger.Warn("join failed, retrying", "attempt", attempt, "delay", delay.Round(time.Millisecond), "err", err)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, fmt.Errorf("join: %w", ctx.Err())
		}
		backoff = min(2*backoff, maxJoinBackoff)
	}
}

// tryJoin sends a request to each node in e.Join until one accepts it or refuses it permanently.
func (e *Enrollment) tryJoin(ctx context.Context, request joinFunc) (*skeinv1.JoinResponse, error) {
	var errs []error
	otherCluster := 0
	for _, addr := range e.Join {
		reqCtx, cancel := context.WithTimeout(ctx, joinTimeout)
		res, err := request(reqCtx, addr, e.Token)
		cancel()
		if err == nil {
			return res, nil
		}
		if refused := turnedAway(err); refused != nil {
			return nil, refused // The other nodes would refuse too.
		}
		var authority *identity.AuthorityError
		if errors.As(err, &authority) {
			otherCluster++
		}
		errs = append(errs, err)
	}
	if otherCluster == len(errs) {
		return nil, &UsageError{Text: errors.Join(errs...).Error(), Hint: hintToken}
	}
	return nil, errors.Join(errs...)
}

// turnedAway is why a cluster will not let this machine in whenever it asks; nil
// where that is not the trouble.
func turnedAway(err error) error {
	var expired *identity.ExpiredError
	if errors.Is(err, identity.ErrTokenMalformed) || errors.Is(err, identity.ErrTokenKind) || errors.As(err, &expired) {
		return &UsageError{Text: "join: " + err.Error(), Hint: hintToken}
	}
	var refused *connect.Error
	if !errors.As(err, &refused) {
		return nil
	}
	switch refused.Code() {
	case connect.CodePermissionDenied, connect.CodeAlreadyExists, connect.CodeInvalidArgument:
		out := &UsageError{Text: "join: " + refused.Message()}
		for _, detail := range refused.Details() {
			message, err := connectproto.UnmarshalErrorDetail(detail)
			if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
				out.Hint = info.GetHint()
			}
		}
		return out
	default:
		return nil
	}
}
