// Package backend holds what the API handlers share: caller identity and roles, error translation,
// object lookup, and access to the leader and other nodes.
package backend

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/agent/store/aggregated"
	"github.com/skein-dev/skein/agent/store/webhook"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Server holds the state shared by all handlers of one agent.
type Server struct {
	Cfg         Config
	Log         *slog.Logger
	FromReplica bool // reads are served from a Replica
	Store       *store.Store
	Webhooks    *webhook.Admitter  // nil if no webhooks are called
	Aggregated  *aggregated.Client // nil if no aggregated APIs are served

	work *workList
}

// New returns a Server.
func New(cfg Config) *Server {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &Server{Cfg: cfg, Log: cfg.Logger.With("component", "api"), work: &workList{}}
	s.Store = s.NewStore()
	return s
}

// NewStore returns a Store backed by s.Cfg.
func (s *Server) NewStore() *store.Store {
	return store.New(store.Config{
		Log: s.Cfg.Consensus, Sealer: s.Cfg.Sealer, Format: s.Cfg.Format, Now: s.Cfg.Now, UID: s.Cfg.UID, Ranges: s.Cfg.Cluster.Ranges,
		Webhooks: func() *webhook.Admitter { return s.Webhooks }, Resize: s.Cfg.Resize, Generation: s.Cfg.Cluster.Generation,
		UnknownVolumes: s.UnknownVolumes,
	})
}

// Inspect reports this node's view of the network. It probes only Pod addresses.
func (s *Server) Inspect(ctx context.Context, req *skeinv1.InspectRequest) (*skeinv1.InspectResponse, error) {
	pods := map[string]netip.Addr{}
	for node, text := range req.GetPods() {
		addr, err := netip.ParseAddr(text)
		if err != nil || !s.Cfg.Cluster.Ranges.Pods().Contains(addr) {
			return nil, BadRequest("%q is not a Pod address", text)
		}
		pods[node] = addr
	}
	ctx, cancel := context.WithTimeout(ctx, InspectTimeout)
	defer cancel()
	return s.Cfg.DataPlane.Inspect(ctx, pods)
}

// InspectTimeout limits how long one node may spend probing the others.
const InspectTimeout = 8 * time.Second
