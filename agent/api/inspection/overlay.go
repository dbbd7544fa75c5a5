package inspection

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	overlayCheckTimeout   = 90 * time.Second // longer than the node's own limit
	overlayProblemTimeout = 5 * time.Second
)

// An OverlayNode examines its own overlays. See OverlayPeerService.
type OverlayNode interface {
	CheckOverlay(context.Context, *skeinv1.CheckOverlayRequest) (*skeinv1.CheckOverlayResponse, error)
	OverlayProblem(context.Context, *skeinv1.OverlayProblemRequest) (*skeinv1.OverlayProblemResponse, error)
}

func (s *Server) overlayNode(name string) OverlayNode {
	if name == s.Cfg.Name {
		return s.LocalOverlays
	}
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+name, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewOverlayPeerServiceClient(connect.NewClient(transport))
}

// overlayChecks has the request for each node.
type overlayChecks map[string]*skeinv1.CheckOverlayRequest

func (c overlayChecks) on(node string) *skeinv1.CheckOverlayRequest {
	if c[node] == nil {
		c[node] = &skeinv1.CheckOverlayRequest{Volumes: map[string]string{}}
	}
	return c[node]
}

// CheckOverlay returns why the nodes that are expected to run the workloads cannot give them an overlay,
// or "". Any other node that cannot mount it reports an OverlayProblem.
func (s *Server) CheckOverlay(ctx context.Context, namespace string, overlay *release.Overlay, workloads []object.Object) (string, error) {
	running, err := s.runningPods(namespace)
	if err != nil || overlay == nil {
		return "", err
	}

	checks := overlayChecks{}
	for _, w := range workloads {
		template, _ := object.PodTemplateOf(w)
		pod := &corev1.Pod{ObjectMeta: *template.Meta.DeepCopy(), Spec: *template.Spec.DeepCopy()}
		pod.Namespace = namespace

		mounts := object.MountsOf(s.Cfg.Consensus.Store(), w)
		maps.DeleteFunc(mounts.HostPaths, func(path string, _ bool) bool { return !slices.Contains(overlay.HostPaths, path) })
		maps.DeleteFunc(mounts.Claims, func(claim string, _ bool) bool { return !overlay.HasClaim(claim) })
		if len(mounts.HostPaths)+len(mounts.Claims) == 0 {
			continue
		}
		if pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers {
			return fmt.Sprintf("service %s has a user namespace, in which the kernel cannot mount an overlay", serviceOf(pod)), nil
		}

		nodes, _ := s.nodesOf(pod, running)
		s.addOverlayChecks(checks, namespace, nodes, mounts)
	}

	for _, node := range slices.Sorted(maps.Keys(checks)) {
		checks[node].Namespace = namespace
		if refusal, err := s.checkOverlayOn(ctx, node, checks[node]); refusal != "" || err != nil {
			return refusal, err
		}
	}
	return "", nil
}

// addOverlayChecks adds the mounts of a workload that runs on the given nodes.
func (s *Server) addOverlayChecks(checks overlayChecks, namespace string, nodes []string, mounts object.Mounts) {
	for _, node := range nodes {
		req := checks.on(node)
		paths := slices.AppendSeq(req.HostPaths, maps.Keys(mounts.HostPaths))
		slices.Sort(paths)
		req.HostPaths = slices.Compact(paths)
	}

	for claim := range mounts.Claims {
		volume := s.VolumeOf(namespace, claim)
		if volume != nil && storage.IsManaged(volume) && storage.VolumeNode(volume) != "" {
			checks.on(storage.VolumeNode(volume)).Volumes[claim] = volume.Spec.CSI.VolumeHandle
			continue
		}
		for _, node := range nodes {
			checks.on(node).Volumes[claim] = ""
		}
	}
}

// checkOverlayOn repeats its call for the same reason as prepareImages.
func (s *Server) checkOverlayOn(ctx context.Context, node string, req *skeinv1.CheckOverlayRequest) (refusal string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, overlayCheckTimeout)
	defer cancel()

	for calls := 1; ; calls++ {
		response, err := s.overlayNode(node).CheckOverlay(ctx, req)
		switch {
		case s.isUnreachable(node, err) && ctx.Err() == nil && calls < maxPullCalls:
			continue
		case err != nil:
			return "", s.nodeError(node, err)
		case response.GetRefusal() != "":
			return "on node " + node + ", " + response.GetRefusal(), nil
		}
		return "", nil
	}
}

// OverlayProblem returns why the overlay of a project no longer allows a fair test, or nil. It asks the
// nodes of the project's Pods, and returns an error only if none of them reports a problem.
func (s *Server) OverlayProblem(ctx context.Context, namespace string) (*release.Problem, error) {
	row, closed := s.Cfg.Consensus.Store().Get(object.ClosureKey(namespace))
	if !closed {
		return nil, nil
	}
	closure, err := object.Decode[release.Closure](row)
	if err != nil || closure.Overlay == nil {
		return nil, err
	}
	pods, err := s.projectPods(namespace)
	if err != nil {
		return nil, err
	}

	nodes := map[string]bool{}
	for _, pod := range pods {
		nodes[pod.Spec.NodeName] = true
	}

	var failure error
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		problem, err := s.overlayProblemOn(ctx, node, closure.Overlay.ID)
		if problem != nil {
			return problem, nil
		}
		if err != nil {
			failure = s.nodeError(node, err)
		}
	}
	return nil, failure
}

func (s *Server) overlayProblemOn(ctx context.Context, node, id string) (*release.Problem, error) {
	ctx, cancel := context.WithTimeout(ctx, overlayProblemTimeout)
	defer cancel()

	response, err := s.overlayNode(node).OverlayProblem(ctx, &skeinv1.OverlayProblemRequest{Id: id})
	if err != nil || response.GetProblem() == "" {
		return nil, err
	}

	problem := &release.Problem{Cause: release.CauseInterrupted, Message: "on node " + node + ", " + response.GetProblem()}
	if response.GetNoRoom() {
		problem.Cause = release.CauseNoRoom
		problem.Hint = "free space on that disk, and apply the project again; a rehearsal copies each file that a program opens for writing"
	}
	return problem, nil
}

type overlayHandler struct {
	server *Server
	skeinv1connect.UnimplementedOverlayPeerServiceHandler
}

func (h *overlayHandler) CheckOverlay(ctx context.Context, req *skeinv1.CheckOverlayRequest) (*skeinv1.CheckOverlayResponse, error) {
	if err := h.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return h.server.LocalOverlays.CheckOverlay(ctx, req)
}

func (h *overlayHandler) OverlayProblem(ctx context.Context, req *skeinv1.OverlayProblemRequest) (*skeinv1.OverlayProblemResponse, error) {
	if err := h.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return h.server.LocalOverlays.OverlayProblem(ctx, req)
}
