package streaming

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// topTimeout limits how long a node may take to report container usage. The node may need to take
// two samples, one second apart.
const topTimeout = 5 * time.Second

// usageRow is a row of Top before formatting.
type usageRow struct {
	key            string
	cells          []string // columns before the usage
	cpu, memory    int64    // millicores; bytes
	cpuCapacity    int64    // capacity; 0 if not shown
	memoryCapacity int64
	unknown        bool
	extra          []string // columns after the usage
}

// Top returns the current resource usage of nodes or Pods, or the requests for Ingresses or routes.
func (c *insideHandler) Top(ctx context.Context, req *skeinv1.TopRequest) (*skeinv1.TopResponse, error) {
	kind, err := c.LookupAnyKind(req.GetKind())
	if err != nil {
		return nil, err
	}
	match, err := object.MatchLabels(req.GetLabelSelector())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if kind.Name == object.KindIngress || kind.Name == builtin.HTTPRoutes || kind.Name == builtin.GRPCRoutes {
		return c.topIngresses(ctx, kind.Name, req, match)
	}
	switch req.GetSortBy() {
	case "", "cpu", "memory":
	default:
		return nil, backend.BadRequest("cannot sort by %q: must be cpu or memory", req.GetSortBy())
	}
	var (
		rows []usageRow
		out  = &skeinv1.TopResponse{Table: &skeinv1.Table{}}
	)
	switch kind.Name {
	case object.KindNode:
		out.Table.Columns = []string{"NAME", "CPU(cores)", "CPU%", "MEMORY(bytes)", "MEMORY%"}
		if req.GetWide() {
			out.Table.Columns = append(out.Table.Columns, "DISK%")
		}
		rows, err = c.topNodes(req, match)
	case object.KindPod:
		out.Table.Columns = topColumns(req)
		rows, out.Notices, err = c.topPods(ctx, req, match)
	default:
		return nil, backend.BadRequest("top supports nodes, pods and ingresses, not %s", kind.Plural)
	}
	if err != nil {
		return nil, err
	}
	sortUsage(rows, req.GetSortBy())
	for _, r := range rows {
		out.Table.Rows = append(out.Table.Rows, &skeinv1.TableRow{Key: r.key, Cells: r.format()})
	}
	return out, nil
}

func sortUsage(rows []usageRow, by string) {
	slices.SortStableFunc(rows, func(a, b usageRow) int {
		switch by {
		case "cpu":
			return cmp.Or(cmp.Compare(b.cpu, a.cpu), cmp.Compare(a.key, b.key))
		case "memory":
			return cmp.Or(cmp.Compare(b.memory, a.memory), cmp.Compare(a.key, b.key))
		}
		return cmp.Compare(a.key, b.key)
	})
}

// format formats a row as kubectl does.
func (u usageRow) format() []string {
	cells := slices.Clone(u.cells)
	if u.unknown {
		for range 2 + 2*int(min(u.cpuCapacity, 1)) + len(u.extra) {
			cells = append(cells, "<unknown>")
		}
		return cells
	}
	cells = append(cells, fmt.Sprintf("%dm", u.cpu))
	if u.cpuCapacity > 0 {
		cells = append(cells, fmt.Sprintf("%d%%", 100*u.cpu/u.cpuCapacity))
	}
	cells = append(cells, fmt.Sprintf("%dMi", u.memory>>20))
	if u.memoryCapacity > 0 {
		cells = append(cells, fmt.Sprintf("%d%%", 100*u.memory/u.memoryCapacity))
	}
	return append(cells, u.extra...)
}

// topNodes returns the gossiped usage of each node.
func (c *insideHandler) topNodes(req *skeinv1.TopRequest, match func(map[string]string) bool) ([]usageRow, error) {
	var rows []usageRow
	name := req.GetName()
	health := c.Cfg.Peers.Health()
	for _, row := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if name != "" && node.Name != name || !match(node.Labels) {
			continue
		}
		h, known := health[node.Name]
		u := usageRow{
			key: node.Name, cells: []string{node.Name}, unknown: !known || h.State == "dead",
			cpuCapacity: max(node.Status.Capacity.Cpu().MilliValue(), 1), memoryCapacity: max(node.Status.Capacity.Memory().Value(), 1),
		}
		u.cpu = int64(h.CPU * float64(u.cpuCapacity))
		u.memory = int64(h.Memory * float64(u.memoryCapacity))
		if req.GetWide() {
			u.extra = []string{fmt.Sprintf("%d%%", int64(100*h.Disk))}
		}
		rows = append(rows, u)
	}
	if name != "" && len(rows) == 0 {
		return nil, c.NotFoundNear(nodeKind(), "", name)
	}
	return rows, nil
}

func nodeKind() object.Kind {
	kind, _ := object.Lookup("node")
	return kind
}

func topColumns(req *skeinv1.TopRequest) []string {
	columns := []string{"CPU(cores)", "MEMORY(bytes)"}
	if req.GetContainers() {
		columns = append([]string{"POD", "NAME"}, columns...)
	} else {
		columns = append([]string{"NAME"}, columns...)
	}
	if req.GetAllNamespaces() {
		columns = append([]string{"NAMESPACE"}, columns...)
	}
	if req.GetWide() {
		columns = append(columns, "THROTTLED", "NODE")
	}
	return columns
}

// topPods queries the nodes of the selected Pods. If a node does not respond, its Pods are omitted
// and a notice is returned.
func (c *insideHandler) topPods(ctx context.Context, req *skeinv1.TopRequest, match func(map[string]string) bool) ([]usageRow, []string, error) {
	byNode, err := c.selectPods(req, match)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, topTimeout)
	defer cancel()
	var (
		mu      sync.Mutex
		rows    []usageRow
		notices []string
		wg      sync.WaitGroup
	)
	for node, pods := range byNode {
		wg.Go(func() {
			usage, err := c.UsageOf(ctx, node)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				notices = append(notices, fmt.Sprintf("cannot get usage from node %s: %s", node, c.ErrorText(ctx, err)))
				return
			}
			rows = append(rows, podUsageRows(node, pods, usage, req)...)
		})
	}
	wg.Wait()
	slices.Sort(notices)
	return rows, notices, nil
}

// selectPods returns the selected Pods by node. It decodes a Pod only if its labels are needed,
// because clients may poll every second.
func (c *insideHandler) selectPods(req *skeinv1.TopRequest, match func(map[string]string) bool) (map[string][]*state.Row, error) {
	store := c.Cfg.Consensus.Store()
	ns := backend.NamespaceOrDefault(req.GetNamespace())
	if req.GetName() != "" {
		if _, _, err := c.Row(&skeinv1.ObjectRef{Kind: "pod", Namespace: ns, Name: req.GetName()}); err != nil {
			return nil, err
		}
	} else if req.GetAllNamespaces() {
		ns = ""
	}
	out := map[string][]*state.Row{}
	for _, node := range store.List(object.KindNode, "", "") {
		for _, row := range store.List(object.KindPod, ns, object.NodeIndex(node.Key.Name)) {
			if req.GetName() != "" && row.Key.Name != req.GetName() {
				continue
			}
			if req.GetLabelSelector() != "" {
				pod, err := object.Decode[corev1.Pod](row)
				if err != nil {
					return nil, err
				}
				if !match(pod.Labels) {
					continue
				}
			}
			out[node.Key.Name] = append(out[node.Key.Name], row)
		}
	}
	return out, nil
}

// UsageOf returns the recent resource usage of the containers on a node.
func (s *Server) UsageOf(ctx context.Context, node string) ([]*skeinv1.ContainerUsage, error) {
	if node == s.Cfg.Name {
		return s.Cfg.Containers.Usage(ctx)
	}
	resp, err := s.Cfg.Peers.Inside(node).NodeUsage(ctx, &skeinv1.NodeUsageRequest{})
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return resp.GetContainers(), nil
}

// podUsageRows returns the rows for the Pods of one node.
func podUsageRows(node string, pods []*state.Row, usage []*skeinv1.ContainerUsage, req *skeinv1.TopRequest) []usageRow {
	byPod := map[string][]*skeinv1.ContainerUsage{}
	for _, u := range usage {
		byPod[u.GetPodUid()] = append(byPod[u.GetPodUid()], u)
	}
	var rows []usageRow
	extra := func(throttled int64) []string {
		if !req.GetWide() {
			return nil
		}
		return []string{fmt.Sprintf("%d%%", throttled/10), node}
	}
	for _, p := range pods {
		var front []string
		if req.GetAllNamespaces() {
			front = append(front, p.Key.Namespace)
		}
		front = append(front, p.Key.Name)
		total := usageRow{key: p.Key.Namespace + "/" + p.Key.Name, cells: front}
		throttled := int64(0) // maximum over the containers
		for _, u := range byPod[p.UID] {
			throttled = max(throttled, u.GetThrottledPermille())
			total.cpu += u.GetCpuMilli()
			total.memory += u.GetMemoryBytes()
			if req.GetContainers() {
				rows = append(rows, usageRow{
					key: total.key + "/" + u.GetContainer(), cells: append(slices.Clone(front), u.GetContainer()),
					cpu: u.GetCpuMilli(), memory: u.GetMemoryBytes(), extra: extra(u.GetThrottledPermille()),
				})
			}
		}
		total.extra = extra(throttled)
		if !req.GetContainers() && len(byPod[p.UID]) > 0 {
			rows = append(rows, total)
		}
	}
	return rows
}

// NodeUsage returns the resource usage of this node's containers.
func (p *InsidePeerHandler) NodeUsage(ctx context.Context, _ *skeinv1.NodeUsageRequest) (*skeinv1.NodeUsageResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	list, err := p.Cfg.Containers.Usage(ctx)
	if err != nil {
		return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "cannot read container usage: %s", strings.TrimSpace(err.Error()))
	}
	return &skeinv1.NodeUsageResponse{Containers: list}, nil
}

// PodSamples returns the cumulative usage of the containers of the given Pods on this node.
func (p *InsidePeerHandler) PodSamples(ctx context.Context, req *skeinv1.PodSamplesRequest) (*skeinv1.PodSamplesResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	list, err := p.Cfg.Containers.Samples(ctx, req.GetPodUids()...)
	if err != nil {
		return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "cannot read container usage: %s", strings.TrimSpace(err.Error()))
	}
	return &skeinv1.PodSamplesResponse{Containers: list}, nil
}

// ServiceTraffic counts the connections to Services through this node.
func (p *InsidePeerHandler) ServiceTraffic(ctx context.Context, req *skeinv1.ServiceTrafficRequest) (*skeinv1.ServiceTrafficResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	var (
		out skeinv1.ServiceTrafficResponse
		err error
	)
	if len(req.GetEndpoints()) > 0 {
		out.OpenByEndpoint, err = p.Cfg.DataPlane.OpenByEndpoint(ctx, req.GetEndpoints())
	} else {
		out.Services, err = p.Cfg.DataPlane.Traffic(ctx, req.GetServices()...)
	}
	if err != nil {
		return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "cannot count connections: %s", strings.TrimSpace(err.Error()))
	}
	return &out, nil
}
