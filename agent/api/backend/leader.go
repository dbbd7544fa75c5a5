package backend

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// LeaderWait is how long a call waits for an election to finish.
const LeaderWait = 2 * time.Second

// AwaitLeader returns the leader, waiting up to LeaderWait for one to be elected. It returns "" if
// there is none.
func (s *Server) AwaitLeader(ctx context.Context) string {
	timer := time.NewTimer(LeaderWait)
	defer timer.Stop()
	for {
		changed := s.Cfg.Consensus.LeaderChanged()
		if leader := s.Cfg.Consensus.Leader(); leader != "" {
			return leader
		}
		select {
		case <-changed:
		case <-timer.C:
			return ""
		case <-ctx.Done():
			return ""
		}
	}
}

func (s *Server) AnyVoter() string {
	health := s.Cfg.Peers.Health()
	for name, h := range health {
		if h.State == "alive" && name != s.Cfg.Name && h.Voter {
			return name
		}
	}
	return ""
}

// LeaderClient returns a client that calls the leader as this node's root user. That user is an
// administrator only if this node is a voter.
func (s *Server) LeaderClient(leader string) skeinv1connect.ClusterServiceClient {
	transport := connecthttp.NewTransport(&http.Client{Transport: asRoot{s.Cfg.Peers.Transport()}}, "http://"+leader)
	return skeinv1connect.NewClusterServiceClient(connect.NewClient(transport))
}

// asRoot marks requests as coming from root on this agent's local socket.
type asRoot struct{ http.RoundTripper }

func (t asRoot) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(HeaderLocal, "true")
	return t.RoundTripper.RoundTrip(r)
}

// UntilLeaderChange returns a context that is canceled when the leader changes, so that streaming
// callers reconnect to the new leader.
func (s *Server) UntilLeaderChange(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	before := s.Cfg.Consensus.Leader()
	go func() {
		for {
			changed := s.Cfg.Consensus.LeaderChanged()
			if s.Cfg.Consensus.Leader() != before {
				cancel()
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
		}
	}()
	return ctx, cancel
}

// UntilLeaderReplaced returns a context that is canceled when another node leads, or when no leader
// has been known for LeaderWait. Unlike [Server.UntilLeaderChange], it outlasts a few late
// heartbeats, so it suits calls that cannot be repeated.
func (s *Server) UntilLeaderReplaced(ctx context.Context, leader string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			changed := s.Cfg.Consensus.LeaderChanged()
			if s.AwaitLeader(ctx) != leader {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
		}
	}()
	return ctx, cancel
}

// unknownAge is the age of a response whose staleness is unknown.
const unknownAge = -time.Millisecond

// Freshness returns zero if a read will see every write acknowledged before the read. Otherwise it
// returns how stale the read may be.
func (s *Server) Freshness(ctx context.Context) (time.Duration, error) {
	start := time.Now()
	if s.Cfg.Consensus.IsLeader() {
		confirm, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if s.Cfg.Consensus.Confirm(confirm) == nil {
			return 0, nil
		}
	}
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	contact := s.Cfg.Consensus.Contact()
	if contact.IsZero() {
		return unknownAge, nil // no contact with a leader since startup
	}
	if contact.After(start) { // the leader's contact with itself does not prove freshness
		contact = start
	}
	return max(time.Since(contact), time.Millisecond), nil
}
