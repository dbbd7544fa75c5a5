package api

import (
	"context"
	"net/http"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// catchUpTimeout limits how long servesDirect waits for this agent to catch up with the leader.
const catchUpTimeout = time.Second

// servesDirect reports whether this agent can serve a call that accesses a Pod, such as exec,
// instead of forwarding it to the leader. Before returning true, servesDirect waits for the store
// to catch up with the leader, so that clients see their own writes. If the leader does not
// respond, the call is served from local state.
func (s *Server) servesDirect(r *http.Request) bool {
	if requestCall(r).verb != podAccess || backend.CallerFrom(r.Context()).Unverified || !s.IsVoter() || !s.Cfg.Consensus.CaughtUp() {
		return false
	}
	if leader := s.Cfg.Consensus.Leader(); leader != "" && leader != s.Cfg.Name {
		ctx, cancel := context.WithTimeout(r.Context(), catchUpTimeout)
		defer cancel()
		index, err := s.leaderIndex(ctx, leader)
		if err == nil {
			err = s.Cfg.Consensus.Store().Wait(ctx, index)
		}
		if err != nil {
			s.Log.Debug("serving Pod call from local state", "leader", leader, "err", err)
		}
	}
	return true
}

// leaderIndex asks the leader for its commit index.
func (s *Server) leaderIndex(ctx context.Context, leader string) (uint64, error) {
	out, err := s.LeaderClient(leader).Get(ctx, &skeinv1.GetRequest{Kind: object.KindNamespace, Name: backend.DefaultNamespace, Format: skeinv1.Format_FORMAT_NAME})
	return out.GetIndex(), err
}

// otherVoter returns a reachable voter other than this node and the leader, or "" if there is none.
func (s *Server) otherVoter(leader string) string {
	for name, h := range s.Cfg.Peers.Health() {
		if h.State == "alive" && h.Voter && name != s.Cfg.Name && name != leader {
			return name
		}
	}
	return ""
}
