// Package projectnetworks serves what clients need to know about the networks of Compose projects, and
// records the connections between projects that the nodes report.
package projectnetworks

import (
	"context"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	nodeTimeout = 5 * time.Second
	maxResponse = 4 << 20
)

// A DataPlane is this node's part of the network.
type DataPlane interface {
	ForeignConnections(namespace string) ([]*skeinv1.ForeignConnection, error)
	LookUpVisitor(standIn netip.Addr) ([]netip.Prefix, error)
}

// Server serves ProjectNetworkService and ProjectNetworkPeerService.
type Server struct {
	*backend.Server
	// DataPlane must be set before the first request.
	DataPlane DataPlane
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterProjectNetworkServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterProjectNetworkPeerServiceHandler(server, &peerHandler{server: s})
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedProjectNetworkServiceHandler
}

func (h *handler) GetProjectNetwork(_ context.Context, req *skeinv1.GetProjectNetworkRequest) (*skeinv1.GetProjectNetworkResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	if h.Cfg.Format != nil && h.Cfg.Format() < projectnetwork.Format {
		return nil, backend.Errorf(connect.CodeUnimplemented, backend.ExitFailed, `upgrade every node first; "skein get nodes -o wide" shows their versions`,
			"a node runs an older version that cannot isolate projects")
	}

	out := &skeinv1.GetProjectNetworkResponse{}
	project, err := object.ProjectNetworkOf(h.Cfg.Consensus.Store(), req.GetNamespace())
	if err != nil {
		return nil, err
	}
	if project != nil {
		if out.Spec, err = json.Marshal(project.Spec); err != nil {
			return nil, err
		}
	}

	docker, err := object.DockerNetworks(h.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	for _, d := range docker {
		text, err := json.Marshal(d.Spec)
		if err != nil {
			return nil, err
		}
		out.DockerNetworks = append(out.DockerNetworks, text)
	}
	return out, nil
}

func (h *handler) ExplainVisitor(ctx context.Context, req *skeinv1.ExplainVisitorRequest) (*skeinv1.ExplainVisitorResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	if addr, _ := netip.ParseAddr(req.GetAddress()); !composenet.StandInRange.Contains(addr) {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, `to check a site, run "skein explain https://HOST"`,
			"%.45q is not in %s, whose addresses stand in for IPv6 visitors", req.GetAddress(), composenet.StandInRange)
	}

	var nodes []string
	for _, row := range h.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		nodes = append(nodes, row.Key.Name)
	}
	networks, failed := askNodes(ctx, h.Server, nodes, func(ctx context.Context, n node) ([]string, error) {
		resp, err := n.LookUpVisitor(ctx, &skeinv1.LookUpVisitorRequest{Address: req.GetAddress()})
		return resp.GetNetworks(), err
	})
	slices.Sort(networks)
	return &skeinv1.ExplainVisitorResponse{Networks: slices.Compact(networks), SilentNodes: slices.Sorted(maps.Keys(failed))}, nil
}
