package dockerprojects

import (
	"context"
	"encoding/json"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxReport limits the status that a node reports.
const maxReport = 64 << 10

// localNode answers the leader's calls, without authorization.
type localNode struct{ guard Guard }

func problemOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func (n localNode) DescribeDockerEngine(ctx context.Context, _ *skeinv1.DescribeDockerEngineRequest) (*skeinv1.DescribeDockerEngineResponse, error) {
	id, err := n.guard.EngineID(ctx)
	return &skeinv1.DescribeDockerEngineResponse{EngineId: id, Problem: problemOf(err)}, nil
}

func (n localNode) AwaitDockerProjects(ctx context.Context, req *skeinv1.AwaitDockerProjectsRequest) (*skeinv1.AwaitDockerProjectsResponse, error) {
	if err := n.guard.Await(ctx, req.GetVersion(), req.GetNamespaces()); err != nil {
		return nil, refusal("", "%v", err)
	}
	return &skeinv1.AwaitDockerProjectsResponse{}, nil
}

func (n localNode) ListDockerContainers(ctx context.Context, req *skeinv1.ListDockerContainersRequest) (*skeinv1.ListDockerContainersResponse, error) {
	containers, err := n.guard.Containers(ctx, req.GetNamespace())
	return &skeinv1.ListDockerContainersResponse{Containers: containers, Problem: problemOf(err)}, nil
}

type peerHandler struct {
	skeinv1connect.UnimplementedDockerPeerServiceHandler
	server *Server
}

func (p *peerHandler) DescribeDockerEngine(ctx context.Context, req *skeinv1.DescribeDockerEngineRequest) (*skeinv1.DescribeDockerEngineResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localNode{p.server.Guard}.DescribeDockerEngine(ctx, req)
}

func (p *peerHandler) AwaitDockerProjects(ctx context.Context, req *skeinv1.AwaitDockerProjectsRequest) (*skeinv1.AwaitDockerProjectsResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localNode{p.server.Guard}.AwaitDockerProjects(ctx, req)
}

func (p *peerHandler) ListDockerContainers(ctx context.Context, req *skeinv1.ListDockerContainersRequest) (*skeinv1.ListDockerContainersResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localNode{p.server.Guard}.ListDockerContainers(ctx, req)
}

func (p *peerHandler) ReportDockerGuard(ctx context.Context, req *skeinv1.ReportDockerGuardRequest) (*skeinv1.ReportDockerGuardResponse, error) {
	report := &dockerproject.Status{}
	if len(req.GetStatus()) > maxReport || json.Unmarshal(req.GetStatus(), report) != nil {
		return nil, backend.BadRequest("invalid report about project %s", req.GetNamespace())
	}
	return &skeinv1.ReportDockerGuardResponse{}, p.server.applyReport(ctx, identity.PeerName(ctx), req.GetNamespace(), report)
}

// Report sends the leader an addition to the status of one of this node's records.
func (s *Server) Report(ctx context.Context, namespace string, report *dockerproject.Status) error {
	leader := s.Cfg.Consensus.Leader()
	if leader == "" {
		return backend.ErrNotLeader
	}
	if leader == s.Cfg.Name {
		return s.applyReport(ctx, leader, namespace, report)
	}

	status, err := json.Marshal(report)
	if err != nil {
		return err
	}
	_, err = s.remote(leader).ReportDockerGuard(ctx, &skeinv1.ReportDockerGuardRequest{Namespace: namespace, Status: status})
	return err
}

func (s *Server) applyReport(ctx context.Context, node, namespace string, report *dockerproject.Status) error {
	return s.edit(ctx, namespace, func(stored *cluster.DockerProject) error {
		if stored.Spec.Node != node {
			return refuse(store.Forbidden, "", "project %s is not linked with the Docker engine of node %s", namespace, node)
		}
		stored.Status.Add(report)
		return nil
	})
}
