package projectnetworks

import (
	"context"
	"net/http"
	"net/netip"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A node is the part of ProjectNetworkPeerService that the leader calls.
type node interface {
	CollectForeignConnections(context.Context, *skeinv1.CollectForeignConnectionsRequest) (*skeinv1.CollectForeignConnectionsResponse, error)
	LookUpVisitor(context.Context, *skeinv1.LookUpVisitorRequest) (*skeinv1.LookUpVisitorResponse, error)
}

func (s *Server) node(name string) node {
	if name == s.Cfg.Name {
		return localNode{s.DataPlane}
	}
	return s.remote(name)
}

func (s *Server) remote(name string) skeinv1connect.ProjectNetworkPeerServiceClient {
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+name, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewProjectNetworkPeerServiceClient(connect.NewClient(transport))
}

// askNodes calls nodes concurrently. It returns all their results, and the errors by node.
func askNodes[T any](ctx context.Context, s *Server, names []string, ask func(context.Context, node) ([]T, error)) (all []T, failed map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	failed = map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, name := range names {
		wg.Go(func() {
			results, err := ask(ctx, s.node(name))
			mu.Lock()
			defer mu.Unlock()
			all = append(all, results...)
			if err != nil {
				failed[name] = err
			}
		})
	}
	wg.Wait()
	return all, failed
}

// localNode answers the leader's calls, without authorization.
type localNode struct{ plane DataPlane }

func (n localNode) CollectForeignConnections(_ context.Context, req *skeinv1.CollectForeignConnectionsRequest) (*skeinv1.CollectForeignConnectionsResponse, error) {
	list, err := n.plane.ForeignConnections(req.GetNamespace())
	return &skeinv1.CollectForeignConnectionsResponse{Connections: list}, err
}

func (n localNode) LookUpVisitor(_ context.Context, req *skeinv1.LookUpVisitorRequest) (*skeinv1.LookUpVisitorResponse, error) {
	addr, err := netip.ParseAddr(req.GetAddress())
	if err != nil {
		return nil, backend.BadRequest("invalid address %.45q", req.GetAddress())
	}

	networks, err := n.plane.LookUpVisitor(addr)
	out := &skeinv1.LookUpVisitorResponse{}
	for _, network := range networks {
		out.Networks = append(out.Networks, network.String())
	}
	return out, err
}

type peerHandler struct {
	skeinv1connect.UnimplementedProjectNetworkPeerServiceHandler
	server *Server
}

func (p *peerHandler) CollectForeignConnections(ctx context.Context, req *skeinv1.CollectForeignConnectionsRequest) (*skeinv1.CollectForeignConnectionsResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localNode{p.server.DataPlane}.CollectForeignConnections(ctx, req)
}

func (p *peerHandler) LookUpVisitor(ctx context.Context, req *skeinv1.LookUpVisitorRequest) (*skeinv1.LookUpVisitorResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localNode{p.server.DataPlane}.LookUpVisitor(ctx, req)
}

func (p *peerHandler) ReportForeignConnections(ctx context.Context, req *skeinv1.ReportForeignConnectionsRequest) (*skeinv1.ReportForeignConnectionsResponse, error) {
	return &skeinv1.ReportForeignConnectionsResponse{}, p.server.applyReport(ctx, identity.PeerName(ctx), req.GetConnections())
}

// Report sends the leader connections to this node's Pods.
func (s *Server) Report(ctx context.Context, connections []*skeinv1.ForeignConnection) error {
	switch leader := s.Cfg.Consensus.Leader(); leader {
	case "":
		return backend.ErrNotLeader
	case s.Cfg.Name:
		return s.applyReport(ctx, leader, connections)
	default:
		_, err := s.remote(leader).ReportForeignConnections(ctx, &skeinv1.ReportForeignConnectionsRequest{Connections: connections})
		return err
	}
}
