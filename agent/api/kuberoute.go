package api

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/agent/api/kube/reader"
)

const (
	// kubeLeaderWait is how long a request of the Kubernetes API is repeated while there is no
	// leader. It is below the 10 s in which a controller must renew its Lease.
	kubeLeaderWait = 5 * time.Second
	// kubeRetryInterval is the longest time between two attempts.
	kubeRetryInterval = 100 * time.Millisecond
	// kubeResponseTimeout limits a response that is not a stream, in case the client never reads it.
	kubeResponseTimeout = 2 * time.Minute
)

// kubeRouted serves a request of the Kubernetes API on this node or forwards it. For up to wait, it
// repeats attempts that certainly had no effect.
func (s *Server) kubeRouted(wait time.Duration) http.Handler {
	return s.whileTokenValid(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		route := requestCall(r).kube
		switch route.Class {
		case kube.Watch:
			w = reader.CutOffStalled(w)
		case kube.Read, kube.LeaderRead, kube.Write:
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(kubeResponseTimeout)) // if unsupported, the connection's timeouts apply
		case kube.Stream:
		}
		body, err := newReplayBody(r)
		if err != nil {
			kube.WriteError(w, connect.CodeInvalidArgument, "read the request body: "+err.Error(), "")
			return
		}
		deadline := time.Now().Add(wait)
		failed := ""
		for {
			changed := s.Cfg.Consensus.LeaderChanged()
			done, node := s.kubeAttempt(w, r, body, failed)
			if done {
				return
			}

			failed = node
			if !body.replayable() || !time.Now().Before(deadline) {
				break
			}
			select {
			case <-changed:
			case <-time.After(kubeRetryInterval):
			case <-r.Context().Done():
				deadline = time.Time{}
			}
		}
		if w.Header().Get(headerOutcome) != "" {
			w.Header().Set(headerOutcome, outcomeRetry)
		}
		kube.WriteError(w, connect.CodeUnavailable, "no leader is reachable; nothing was changed", `run "skein status" to see which nodes are down`)
	}))
}

// kubeAttempt tries to serve a request once. If done is false, nothing was changed or written, and
// node is the node that was tried. failed is the node of the previous attempt.
func (s *Server) kubeAttempt(w http.ResponseWriter, r *http.Request, body *replayBody, failed string) (done bool, node string) {
	if verifier := s.verifierFor(r); verifier != nil {
		verifier.ServeHTTP(w, body.attach(r))
		return true, s.Cfg.Name
	}

	route := requestCall(r).kube
	anyVoter := route.Class != kube.Write && route.Class != kube.LeaderRead
	leader := s.Cfg.Consensus.Leader()
	voter := s.IsVoter()
	// Without a leader, a voter can still serve discovery, logs and reads that accept old data.
	local := s.Cfg.Consensus.IsLeader() || anyVoter && voter && (leader == "" || s.Cfg.Consensus.CaughtUp())
	if local && !backend.CallerFrom(r.Context()).Unverified {
		if route.Class == kube.Stream {
			s.servesDirect(r) // waits briefly for the leader's index
		}
		if s.kube.Serve(w, body.attach(r), route) {
			return true, s.Cfg.Name
		}
		leader = s.Cfg.Consensus.Leader() // the attempt may have ended because of an election
	}
	node = leader
	switch {
	case voter:
	case leader == "" || leader == failed: // this node may not have learned of an election yet
		node = cmp.Or(s.otherVoter(failed), leader, s.AnyVoter())
	case route.Class == kube.Watch || route.Class == kube.Stream: // keep long calls off the leader
		if other := s.otherVoter(leader); other != "" && other != failed {
			node = other
		}
	}
	hops, _ := strconv.Atoi(r.Header.Get(backend.HeaderHops))
	if node == "" || node == s.Cfg.Name || hops >= maxHops || !body.replayable() {
		return false, node
	}
	// The next node would take the request for one by this node's root user.
	if hops > 0 && backend.CallerFrom(r.Context()).Local {
		return false, node
	}
	return s.kubeForward(w, body.attach(r), node, hops+1), node
}

// followerWait is how long a follower waits for a write that the leader has committed before it
// forwards a read. An idle follower learns of a commit only with the leader's next message.
const followerWait = 2 * time.Millisecond

// catchUp returns once this node's state holds every write that was acknowledged before the call.
// If it returns backend.ErrNotLeader, kubeAttempt forwards the request to the leader.
func (s *Server) catchUp(ctx context.Context) error {
	c, _ := ctx.Value(callKey{}).(call)
	ctx, cancel := context.WithTimeout(ctx, backend.LeaderWait)
	defer cancel()
	var err error
	switch leader := s.Cfg.Consensus.Leader(); leader {
	case "":
		return backend.ErrNotLeader
	case s.Cfg.Name:
		err = s.Cfg.Consensus.Confirm(ctx)
	default:
		var index uint64
		if index, err = s.confirmedIndex(ctx, leader); err != nil {
			break
		}
		if c.verb == read {
			ctx, cancel = context.WithTimeout(ctx, followerWait)
			defer cancel()
		}
		err = s.Cfg.Consensus.Store().Wait(ctx, index)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", backend.ErrNotLeader, err)
	}
	return nil
}

// pathIndex is the endpoint at which the leader reports its confirmed index to other agents.
const pathIndex = "/index"

func (s *Server) serveIndex(w http.ResponseWriter, r *http.Request) {
	if err := s.Cfg.Consensus.Confirm(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = io.WriteString(w, strconv.FormatUint(s.Cfg.Consensus.Store().Index(), 10)) // the peer may have disconnected
}

// confirmedIndex returns the index of the leader's state, after a majority has confirmed that it
// is still the leader.
func (s *Server) confirmedIndex(ctx context.Context, leader string) (uint64, error) {
	ctx, cancel := s.UntilLeaderChange(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+leader+pathIndex, http.NoBody)
	if err != nil {
		return 0, err
	}
	resp, err := s.Cfg.Peers.Transport().RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer func() { _ = resp.Body.Close() }() // nothing left to read
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("get the index of node %s: %s", leader, resp.Status)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, 20))
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(string(text), 10, 64)
}

// A replayBody holds a request body for several attempts. If the body is too large to hold, it can
// be sent only once.
type replayBody struct {
	start []byte
	rest  io.Reader // nil if start is the whole body
	used  bool
}

// newReplayBody reads the start of a body. The limit is low because the caller is not yet
// authorized, and on a node without a vote not even authenticated.
func newReplayBody(r *http.Request) (*replayBody, error) {
	switch {
	case r.ContentLength == 0:
		return &replayBody{}, nil
	case r.ContentLength > maxRead || requestCall(r).upload:
		return &replayBody{rest: r.Body}, nil
	}
	start, err := io.ReadAll(io.LimitReader(r.Body, maxRead+1))
	b := &replayBody{start: start}
	if len(start) > maxRead {
		b.rest = r.Body
	}
	return b, err
}

func (b *replayBody) replayable() bool { return b.rest == nil || !b.used }

// attach returns a copy of r that reads the body from its start.
func (b *replayBody) attach(r *http.Request) *http.Request {
	out := *r
	var body io.Reader = bytes.NewReader(b.start)
	if b.rest != nil {
		body = io.MultiReader(body, b.rest)
	}
	out.Body = io.NopCloser(body)
	b.used = true
	return &out
}
