// Package backend is what the handlers of an agent's API share: who calls and what they may,
// how a refusal is told, the cluster's objects, and the way to the leader and to other nodes.
package backend

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Server is what all handlers of one agent stand on.
type Server struct {
	Cfg         Config
	Log         *slog.Logger
	FromReplica bool // it answers from a Replica
	Store       *store.Store
}

// New returns a Server.
func New(cfg Config) *Server {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &Server{Cfg: cfg, Log: cfg.Logger.With("component", "api")}
	s.Store = s.NewStore()
	return s
}

// NewStore returns the verbs on what Cfg names.
func (s *Server) NewStore() *store.Store {
	return store.New(store.Config{Log: s.Cfg.Consensus, Sealer: s.Cfg.Sealer, Format: s.Cfg.Format, Now: s.Cfg.Now, UID: s.Cfg.UID})
}

// Inspect tells what this node believes of the network. It tries addresses of Pods, and no
// others.
func (s *Server) Inspect(ctx context.Context, req *skeinv1.InspectRequest) (*skeinv1.InspectResponse, error) {
	pods := map[string]netip.Addr{}
	for node, text := range req.GetPods() {
		addr, err := netip.ParseAddr(text)
		if err != nil || !object.PodRange.Contains(addr) {
			return nil, BadRequest("%q is no address of a Pod", text)
		}
		pods[node] = addr
	}
	ctx, cancel := context.WithTimeout(ctx, InspectTimeout)
	defer cancel()
	return s.Cfg.DataPlane.Inspect(ctx, pods)
}

// InspectTimeout bounds how long one node may take, which tries others.
const InspectTimeout = 8 * time.Second
