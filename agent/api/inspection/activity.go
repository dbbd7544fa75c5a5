package inspection

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	parallelActivityCalls = 32
	// idleNodeTimeout limits the call to a node that runs no Pod of the project.
	idleNodeTimeout = time.Second
)

// An ActivityNode reports on its own Pods. See ProjectActivityPeerService.
type ActivityNode interface {
	ProjectActivity(context.Context, *skeinv1.ProjectActivityRequest) (*skeinv1.ProjectActivityResponse, error)
}

// An activityQuery has the nodes to ask about a project.
type activityQuery struct {
	closure *release.Closure             // nil unless it may have blocked something
	pods    map[string]map[string]string // see ProjectActivityRequest.Pods; by node
	partial bool                         // a lost node may have blocked something
}

// Activity returns the sum of the nodes' reports. It fails if a node that runs a Pod of the project does not
// respond, unless that node is lost.
func (s *Server) Activity(ctx context.Context, namespace string) (release.ProjectActivity, error) {
	query, err := s.newActivityQuery(namespace)
	if err != nil {
		return release.ProjectActivity{}, err
	}

	var mu sync.Mutex
	sum := release.ProjectActivity{Services: map[string]release.ServiceActivity{}, Partial: query.partial}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelActivityCalls)
	for node, pods := range query.pods {
		req := &skeinv1.ProjectActivityRequest{Namespace: namespace, Pods: pods}
		if query.closure != nil {
			req.ClosureUid = string(query.closure.UID)
			req.ClosureVersion = object.Version(query.closure)
		}

		group.Go(func() error {
			report, err := s.activityOn(ctx, node, req)
			if err != nil {
				return s.nodeError(node, err)
			}

			mu.Lock()
			defer mu.Unlock()
			addActivity(&sum, report)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return release.ProjectActivity{}, err
	}
	return sum, nil
}

func (s *Server) newActivityQuery(namespace string) (*activityQuery, error) {
	closure, err := s.blockingClosure(namespace)
	if err != nil {
		return nil, err
	}
	pods, err := s.projectPods(namespace)
	if err != nil {
		return nil, err
	}

	query := &activityQuery{closure: closure, pods: map[string]map[string]string{}}
	if closure != nil { // any node may have run a Pod that no longer exists
		for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
			query.pods[row.Key.Name] = nil
		}
	}
	for _, pod := range slices.DeleteFunc(pods, core.PodFinished) {
		node := pod.Spec.NodeName
		if query.pods[node] == nil {
			query.pods[node] = map[string]string{}
		}
		query.pods[node][string(pod.UID)] = serviceOf(pod)
	}

	for name := range query.pods {
		if node, exists := s.Node(name); exists && core.NodeLost(node) {
			query.skipLost(node)
		}
	}
	return query, nil
}

func (q *activityQuery) skipLost(node *corev1.Node) {
	delete(q.pods, node.Name)

	lostAt := core.NodeCondition(node, corev1.NodeReady).LastTransitionTime
	if q.closure != nil && !lostAt.Before(&q.closure.CreationTimestamp) {
		q.partial = true
	}
}

// blockingClosure returns the Closure of a project, or nil if there is none or it only holds requests.
func (s *Server) blockingClosure(namespace string) (*release.Closure, error) {
	row, exists := s.Cfg.Consensus.Store().Get(object.ClosureKey(namespace))
	if !exists {
		return nil, nil
	}

	closure, err := object.Decode[release.Closure](row)
	if err != nil || closure.Stage == release.StageHolding {
		return nil, err
	}
	return closure, nil
}

// activityOn asks one node. A node without Pods of the project must not hold up its trial.
func (s *Server) activityOn(ctx context.Context, name string, req *skeinv1.ProjectActivityRequest) (*skeinv1.ProjectActivityResponse, error) {
	node := s.LocalActivity
	if name != s.Cfg.Name {
		node = s.dialActivity(name)
	}
	if len(req.GetPods()) > 0 {
		return node.ProjectActivity(ctx, req)
	}

	limited, cancel := context.WithTimeout(ctx, idleNodeTimeout)
	defer cancel()
	report, err := node.ProjectActivity(limited, req)
	if err != nil {
		return &skeinv1.ProjectActivityResponse{Partial: true}, ctx.Err()
	}
	return report, nil
}

func addActivity(sum *release.ProjectActivity, report *skeinv1.ProjectActivityResponse) {
	sum.Partial = sum.Partial || report.GetPartial()
	for name, part := range report.GetServices() {
		service := sum.Services[name]
		for server, count := range part.GetBlocked() {
			if service.Blocked == nil {
				service.Blocked = map[string]int64{}
			}
			service.Blocked[server] += count
		}

		service.Served = sortedUnion(service.Served, part.GetServed())
		service.Neighbors = sortedUnion(service.Neighbors, part.GetNeighbors())
		service.CPU += time.Duration(part.GetCpuNs())
		service.Written += part.GetWrittenBytes()
		service.LastLog = max(service.LastLog, part.GetLastLogUnixNano())
		sum.Services[name] = service
	}
}

func sortedUnion[T int32 | string](a, b []T) []T {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

func (s *Server) remoteActivity(name string) ActivityNode {
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+name, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewProjectActivityPeerServiceClient(connect.NewClient(transport))
}

type activityHandler struct {
	*Server
	skeinv1connect.UnimplementedProjectActivityPeerServiceHandler
}

func (h *activityHandler) ProjectActivity(ctx context.Context, req *skeinv1.ProjectActivityRequest) (*skeinv1.ProjectActivityResponse, error) {
	if err := h.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return h.LocalActivity.ProjectActivity(ctx, req)
}
