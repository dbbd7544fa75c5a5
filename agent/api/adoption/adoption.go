// Package adoption serves the API with which users list and adopt the volumes that are on the nodes'
// disks, but that the cluster does not know.
package adoption

import (
	"context"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// reportTimeout is how long an adoption waits for the nodes to report to a new leader.
	reportTimeout = 10 * time.Second
	pollInterval  = 100 * time.Millisecond
)

type handler struct {
	*backend.Server
	skeinv1connect.UnimplementedUnknownVolumeServiceHandler
}

// Register registers the service for clients.
func Register(server *connect.Server, b *backend.Server) {
	skeinv1connect.RegisterUnknownVolumeServiceHandler(server, &handler{Server: b})
}

func (h *handler) ListUnknownVolumes(context.Context, *skeinv1.ListUnknownVolumesRequest) (*skeinv1.ListUnknownVolumesResponse, error) {
	return &skeinv1.ListUnknownVolumesResponse{Volumes: h.UnknownVolumes()}, nil
}

func (h *handler) AdoptVolume(ctx context.Context, req *skeinv1.AdoptVolumeRequest) (*skeinv1.AdoptVolumeResponse, error) {
	if req.GetClaim() == "" || req.GetVolume() == "" {
		return nil, backend.BadRequest("no claim or no volume specified")
	}

	registry := h.NameRegistry()
	if registry == nil {
		return nil, notFound(req.GetVolume())
	}
	silent, err := h.awaitReports(ctx, registry)
	if err != nil {
		return nil, err
	}

	plan, warnings, found := registry.PlanAdoption(req.GetVolume())
	if !found {
		return nil, notFound(req.GetVolume())
	}
	plan.Namespace = backend.NamespaceOrDefault(req.GetNamespace())
	plan.Claim = req.GetClaim()
	plan.Running = registry.Runs(plan.Namespace).Digests()

	result, err := h.Store.Volumes().AdoptVolume(ctx, plan)
	if err != nil {
		return nil, err
	}

	res := &skeinv1.AdoptVolumeResponse{Node: plan.Node, Replaced: result.Replaced, Warnings: warnings}
	for _, node := range silent {
		res.Warnings = append(res.Warnings, "node "+node+" has not reported its disk, which may have a newer copy")
	}
	if result.Path != "" {
		res.Warnings = append(res.Warnings, "the claim replaces "+result.Path+", whose files stay on the node; apply the project to start it on the claim")
	}
	for _, reference := range slices.Sorted(maps.Keys(result.Pinned)) {
		res.Images = append(res.Images, object.EarlierImage(reference, result.Pinned[reference]))
	}
	return res, nil
}

func notFound(volume string) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein status" to list the volumes that the cluster does not know`,
		"no node has reported a usable copy of an unknown volume %.300q; nothing was changed", volume)
}

// awaitReports waits until the ready nodes have reported their disks, or for reportTimeout. It returns all
// nodes that have not.
func (h *handler) awaitReports(ctx context.Context, registry *names.Registry) (silent []string, _ error) {
	store := h.Cfg.Consensus.Store()
	isReady := func(node string) bool { return backend.UnreadyStatus(store, node) == "" }

	deadline := time.Now().Add(reportTimeout)
	for {
		silent = nil
		for _, row := range store.List(object.KindNode, "", "") {
			if !registry.Reported(row.Key.Name) {
				silent = append(silent, row.Key.Name)
			}
		}
		if !slices.ContainsFunc(silent, isReady) || time.Now().After(deadline) {
			return silent, nil
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}
