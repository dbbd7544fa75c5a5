package peer

import (
	"context"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Ack records the log index up to which a node has applied endpoint changes.
func (p *peerHandler) Ack(ctx context.Context, req *skeinv1.AckRequest) (*skeinv1.AckResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	p.Cfg.Duties.EndpointsAcked(identity.PeerName(ctx), req.GetIndex())
	return &skeinv1.AckResponse{}, nil
}

// Release waits until the other nodes have removed one of the caller's Pods from their endpoints.
func (p *peerHandler) Release(ctx context.Context, req *skeinv1.ReleaseRequest) (*skeinv1.ReleaseResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	late, err := p.ReleasePod(ctx, identity.PeerName(ctx), req)
	return &skeinv1.ReleaseResponse{Late: late}, err
}

// ReleasePod implements Release for an authenticated node. The leader calls it directly for its own
// node.
func (s *Server) ReleasePod(ctx context.Context, node string, req *skeinv1.ReleaseRequest) (late []string, err error) {
	key := state.Key{Kind: object.KindPod, Namespace: req.GetNamespace(), Name: req.GetName()}
	row, ok := s.Cfg.Consensus.Store().Get(key)
	if !ok || row.UID != req.GetUid() {
		return nil, nil // already deleted
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, err
	}
	if pod.Spec.NodeName != node {
		return nil, backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "pod %s is not on node %s", key, node)
	}
	return s.Cfg.Duties.DrainEndpoint(ctx, key, req.GetUid())
}
