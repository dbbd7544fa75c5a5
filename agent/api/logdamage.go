package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withoutLog serves the calls that other nodes forward to this one while its Raft log is damaged.
// They still take it for a voter, and its empty store would look like an empty cluster.
func (s *Server) withoutLog(w http.ResponseWriter, r *http.Request) {
	if fallback := s.replicaHandler(); fallback != nil && requestCall(r).verb == read {
		fallback.ServeHTTP(w, r)
		return
	}
	s.noVoter(w, r)
}

// salvagedState is a backend.Replica that never changes.
type salvagedState struct{ store *state.Store }

func (s salvagedState) Store() *state.Store { return s.store }

func (salvagedState) Contact() time.Time { return time.Time{} }

// SalvagedSources returns the configuration of this node's Pods from a state that was read from
// damaged Raft stores.
func (s *Server) SalvagedSources(ctx context.Context, store *state.Store) (all []*skeinv1.SourcesResponse, _ error) {
	local := *s.Server
	local.Cfg.Consensus = replicaConsensus{Consensus: s.Cfg.Consensus, copy: salvagedState{store}}

	errComplete := errors.New("all sources were sent")
	err := peer.New(&local, nil, nil).SourcesOf(ctx, s.Cfg.Name, func(msg *skeinv1.SourcesResponse) error {
		if msg.GetSynced() {
			return errComplete
		}
		all = append(all, msg)
		return nil
	})
	if !errors.Is(err, errComplete) {
		return nil, err
	}
	return all, nil
}
