package streaming

import (
	"context"
	"fmt"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/usageseries"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// UsageHistory adds up the nodes' histories of a workload. It asks every node, because any of them
// may have run its Pods or routed its requests.
func (c *insideHandler) UsageHistory(ctx context.Context, req *skeinv1.UsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
	row, kind, err := c.Row(req.GetObject())
	if err != nil {
		return nil, err
	}
	if kind.PodTemplate == nil {
		return nil, backend.BadRequest("usage is recorded for workloads and Pods, not for %s", kind.Plural)
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	query, err := c.usageQuery(ctx, row, kind.PodTemplate(obj).Meta.Labels)
	if err != nil {
		return nil, err
	}
	start := usageseries.Start(c.Cfg.Now())
	query.StartUnix = start.Unix()
	ctx, cancel := context.WithTimeout(ctx, topTimeout)
	defer cancel()
	var (
		mu     sync.Mutex
		wg     sync.WaitGroup
		out    = usageseries.Empty(start)
		health = c.Cfg.Peers.Health()
	)
	for _, row := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node := row.Key.Name
		wg.Go(func() {
			part, problem := c.usageHistoryOf(ctx, node, health[node], query)
			mu.Lock()
			defer mu.Unlock()
			usageseries.Add(out, part)
			if problem != "" {
				out.Notices = append(out.Notices, fmt.Sprintf("usage on node %s is not included: %s", node, problem))
			}
		})
	}
	wg.Wait()
	usageseries.ClearBefore(out, obj.GetCreationTimestamp().Time) // an earlier object had the same name
	slices.Sort(out.Notices)
	return out, nil
}

// usageQuery selects the series of a workload: its own, those of its Jobs if it is a CronJob, and
// those of the Services that select its Pods.
func (c *insideHandler) usageQuery(ctx context.Context, row *state.Row, podLabels labels.Set) (*skeinv1.NodeUsageHistoryRequest, error) {
	store := c.Cfg.Consensus.Store()
	namespace := row.Key.Namespace
	query := &skeinv1.NodeUsageHistoryRequest{Owners: []string{row.UID}}
	for _, owned := range store.List(state.AllKinds, namespace, object.OwnerIndex(row.UID)) {
		switch k := object.KindsByName[owned.Key.Kind]; {
		case owned.Key.Kind == object.KindRevision && row.Key.Kind == object.KindDeployment:
			query.Owners = append(query.Owners, usageseries.RevisionOwner(namespace, owned.Key.Name))
		case k != nil && k.Ended != nil && k.Name != object.KindPod:
			query.Owners = append(query.Owners, owned.UID)
		}
	}
	// As in "top ingress", request counts need permission to list Ingresses.
	if !c.Allowed(ctx, authz.OnKey("list", state.Key{Kind: object.KindIngress, Namespace: namespace})) {
		return query, nil
	}
	for _, row := range store.List(object.KindService, namespace, "") {
		service, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		if selector := service.Spec.Selector; len(selector) > 0 && labels.SelectorFromValidatedSet(selector).Matches(podLabels) {
			query.Services = append(query.Services, row.UID)
		}
	}
	return query, nil
}

// usageHistoryOf returns one node's history, or the reason that it is not available.
func (s *Server) usageHistoryOf(ctx context.Context, node string, health backend.Health, query *skeinv1.NodeUsageHistoryRequest) (out *skeinv1.UsageHistoryResponse, problem string) {
	var err error
	switch {
	case node == s.Cfg.Name:
		out, err = s.localUsageHistory(query)
	case health.State == "dead":
		return nil, "the node is down"
	default:
		out, err = s.Cfg.Peers.Inside(node).NodeUsageHistory(ctx, query)
		if err != nil {
			err = s.Unreachable(node, err)
		}
	}
	if err != nil {
		return nil, s.ErrorText(ctx, err)
	}
	return out, ""
}

func (s *Server) localUsageHistory(query *skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
	if s.Cfg.UsageHistory == nil {
		return &skeinv1.UsageHistoryResponse{}, nil
	}
	return s.Cfg.UsageHistory(query)
}

// NodeUsageHistory returns this node's share of a workload's history.
func (p *InsidePeerHandler) NodeUsageHistory(ctx context.Context, req *skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.localUsageHistory(req)
}
