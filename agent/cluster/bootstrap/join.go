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

	"github.com/skein-dev/skein/agent/auth/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const hintToken = `run "skein token create" on a node of the cluster to get a token`

const (
	joinTimeout      = 15 * time.Second // for one node to answer a join request
	discoveryTimeout = 3 * time.Second  // for discovering an existing cluster

	// Bounds of the backoff between attempts to join.
	minJoinBackoff = 250 * time.Millisecond
	maxJoinBackoff = 8 * time.Second
)

// checkToken rejects a token that can never be used to join.
func checkToken(text string, now time.Time) error {
	token, err := identity.ParseToken(text)
	if err == nil && token.User {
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

func (e *Enrollment) joiner() (identity.Joiner, error) {
	key, err := identity.EnsureKey(IdentityDir(e.DataDir), rand.Reader)
	if err != nil {
		return identity.Joiner{}, fmt.Errorf("create node key: %w", err)
	}
	return identity.Joiner{Name: e.Name, Advertise: e.Advertise.String(), Key: key, Dial: e.Dial, Now: e.Now, Format: e.Format, Accept: e.checkJoin}, nil
}

// initialize creates a cluster, unless a host in e.Join or in the saved addresses already belongs
// to one. That check prevents a second cluster when this host's disk was replaced but its cluster
// still exists.
func (e *Enrollment) initialize(ctx context.Context) (*identity.Identity, error) {
	others, err := identity.SavedPeers(e.DataDir)
	if err != nil {
		return nil, fmt.Errorf("read saved cluster addresses: %w", err)
	}
	others = append(slices.Clone(e.Join), others...)
	if len(others) == 0 {
		return e.create()
	}
	self, err := e.joiner()
	if err != nil {
		return nil, err
	}
	found := e.discover(ctx, self, others)
	if len(found) == 0 {
		e.Logger.Info("no existing cluster found, creating one", "asked", others)
		return e.create()
	}
	if e.Token == "" {
		return nil, &UsageError{
			Text: fmt.Sprintf("%s already belongs to a cluster; refusing to create a second one", found[0]),
			Hint: `to join that cluster, remove the old node from it ("skein node rm ` + e.Name + `") and pass a token ("skein token create") with --token`,
		}
	}
	e.Logger.Info("found an existing cluster, joining it", "by", found)
	e.Join = found
	return e.join(ctx)
}

// discover returns the addresses in addrs at which a cluster node responds.
func (e *Enrollment) discover(ctx context.Context, self identity.Joiner, addrs []string) []string {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	errs := make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { errs[i] = self.Probe(ctx, addr) })
	}
	wg.Wait()
	var found []string
	for i, addr := range addrs {
		if errs[i] == nil && addr != e.Advertise.String() {
			found = append(found, addr)
		}
	}
	return found
}

// join joins the cluster through one of the nodes in e.Join. It retries until it succeeds, ctx is
// done, or the cluster refuses permanently. A permanent refusal, such as an expired token, is
// returned as a [UsageError].
func (e *Enrollment) join(ctx context.Context) (*identity.Identity, error) {
	self, err := e.joiner()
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
		delay := backoff/2 + mathrand.N(backoff/2)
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
		if refused := permanentJoinError(err); refused != nil {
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

// permanentJoinError converts err to a UsageError if retrying the join cannot help. Otherwise it
// returns nil.
func permanentJoinError(err error) error {
	if usage, ok := errors.AsType[*UsageError](err); ok {
		return usage
	}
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
