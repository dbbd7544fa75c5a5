package connect

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type placementHandler struct {
	*Server
	skeinv1connect.UnimplementedPlacementServiceHandler
}

// PredictFailover reports what would happen if a node failed now.
func (h *placementHandler) PredictFailover(ctx context.Context, req *skeinv1.PredictFailoverRequest) (*skeinv1.PredictFailoverResponse, error) {
	return h.Diagnoser.PredictFailover(ctx, req.GetNodes())
}

// CheckSurvival checks the objects that the caller may get.
func (h *placementHandler) CheckSurvival(ctx context.Context, req *skeinv1.CheckSurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	request := backend.SurvivalRequest{ReadsStatus: h.Allowed(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus))}
	for _, ref := range req.GetObjects() {
		ref, kind, err := h.Resolve(ref)
		if err != nil {
			return nil, err
		}

		key := state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
		if _, exists := h.Cfg.Consensus.Store().Get(key); exists && h.Allowed(ctx, authz.OnKey("get", key)) {
			request.Objects = append(request.Objects, key)
		}
	}
	return h.Diagnoser.CheckSurvival(ctx, request)
}

// Rebalance spreads the Pods of the workloads that the caller may patch.
func (h *placementHandler) Rebalance(ctx context.Context, req *skeinv1.RebalanceRequest, stream skeinv1connect.PlacementServiceRebalanceServerStream) error {
	request := backend.RebalanceRequest{
		Namespace: req.GetNamespace(), DryRun: req.GetDryRun(), Timeout: time.Duration(max(req.GetMoveTimeoutMs(), 0)) * time.Millisecond,
		WithVolumes: req.GetWithVolumes(),
		Allowed:     func(key state.Key) bool { return h.Allowed(ctx, authz.OnKey("patch", key)) },
	}
	refs := req.GetWorkloads()
	if len(refs) == 0 && request.Namespace != "" {
		if _, ok := h.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: request.Namespace}); !ok {
			return backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "namespace", Name: request.Namespace})
		}
	}
	for _, ref := range refs {
		ref, kind, err := h.Resolve(ref)
		if err != nil {
			return err
		}
		if kind.Scale == nil || kind.PodTemplate == nil {
			return backend.BadRequest("cannot rebalance %s/%s: expected a Deployment, StatefulSet, ReplicaSet or ReplicationController", ref.GetKind(), ref.GetName())
		}
		key := state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
		if _, ok := h.Cfg.Consensus.Store().Get(key); !ok {
			return backend.NoSuchObject(ref)
		}
		request.Workloads = append(request.Workloads, key)
	}
	return h.Cfg.Placement.Rebalance(ctx, request, stream.Send)
}
