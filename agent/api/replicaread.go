package api

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	"github.com/skein-dev/skein/internal/protocol/websession"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// replicaConsensus is a read-only Consensus backed by the node's local state. It has no leader.
type replicaConsensus struct {
	backend.Consensus
	copy backend.Replica
}

func (c replicaConsensus) Store() *state.Store { return c.copy.Store() }

func (c replicaConsensus) Contact() time.Time { return c.copy.Contact() }

func (replicaConsensus) Leader() string { return "" }

func (replicaConsensus) IsLeader() bool { return false }

func (replicaConsensus) CaughtUp() bool { return false }

func (replicaConsensus) Confirm(context.Context) error { return backend.ErrNotLeader }

func (replicaConsensus) Commit(context.Context, *logv1.Txn) (uint64, error) {
	return 0, backend.ErrNotLeader
}

func (replicaConsensus) Remove(context.Context, string, uint64) error { return backend.ErrNotLeader }

func (replicaConsensus) TransferLeadership(context.Context, string) error {
	return backend.ErrNotLeader
}

func (c replicaConsensus) Members() ([]consensus.Member, uint64, error) { return c.Consensus.Members() }

// replicaHandler returns a handler that serves reads from local state when no voter is reachable.
// It returns nil if the agent has no local state.
func (s *Server) replicaHandler() http.Handler {
	if s.Cfg.Replica == nil {
		return nil
	}
	local := *s.Server
	local.FromReplica = true
	local.Cfg.Consensus = replicaConsensus{Consensus: s.Cfg.Consensus, copy: s.Cfg.Replica}
	local.Store = local.NewStore()
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated, authorized(&local))
	objects.New(&local, streaming.New(&local), images.New(&local)).RegisterObjects(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxRead))
	mux.HandleFunc(websession.PathDashboard, s.noDashboard)
	if s.Cfg.LogDamage != "" {
		mux.HandleFunc("/", s.noVoter)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(apiservers.HeaderNoLeader, "true")
		mux.ServeHTTP(w, r)
	})
}
