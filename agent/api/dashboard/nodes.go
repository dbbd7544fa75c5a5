package dashboard

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

type node struct {
	diagnose.NodeOverview
	Tone     tone
	Cordoned bool
	Gauges   []gauge
}

func (n *node) DiskPercent() int { return int(100*n.Disk + 0.5) }

// A gauge shows one resource of a node.
type gauge struct {
	Name                  string
	Used, Requested, Free string
	Capacity              string
	UsedAt, RequestedAt   string // positions on the bar
	Tone                  tone
}

// newGauge returns the gauge of a resource. The free amount is neither in use nor requested.
func newGauge(name string, n diagnose.NodeOverview, share float64, capacity, allocatable, requested int64, format func(int64) string) gauge {
	used := int64(share * float64(capacity))
	g := gauge{
		Name: name, Used: format(used), Requested: format(requested), Free: format(max(0, min(capacity-used, allocatable-requested))),
		Capacity: format(capacity), UsedAt: percent(used, capacity), RequestedAt: percent(requested, capacity), Tone: busy,
	}
	switch {
	case !n.Heard:
		g.Used = "–"
		g.Free = "–"
		g.UsedAt = "0%"
	case share >= 0.9:
		g.Tone = warning
	}
	return g
}

// nodes returns the nodes of status that the caller may list.
func (s *server) nodes(ctx context.Context, status *diagnose.Overview) ([]*node, error) {
	objects, err := decodeAll[*corev1.Node](s.rows(ctx, object.KindNode, ""))
	if err != nil {
		return nil, err
	}
	var out []*node
	for _, obj := range objects {
		i := slices.IndexFunc(status.Nodes, func(n diagnose.NodeOverview) bool { return n.Name == obj.Name })
		if i < 0 {
			continue
		}
		pods, err := s.podsOn(obj.Name)
		if err != nil {
			return nil, err
		}
		var cpu, memory int64
		for _, pod := range pods {
			requests := podspec.Requests(podspec.Reserved(pod))
			cpu += requests.CPU
			memory += requests.Memory
		}
		n := &node{NodeOverview: status.Nodes[i], Tone: warning, Cordoned: obj.Spec.Unschedulable}
		switch {
		case n.Status == "Ready":
			n.Tone = good
		case !n.Heard || core.NodeLost(obj):
			n.Tone = bad
		}
		capacity, allocatable := podspec.AmountsOf(obj.Status.Capacity), podspec.AmountsOf(obj.Status.Allocatable)
		n.Gauges = []gauge{
			newGauge("CPU", n.NodeOverview, n.CPU, capacity.CPU, allocatable.CPU, cpu, formatCPU),
			newGauge("Memory", n.NodeOverview, n.Memory, capacity.Memory, allocatable.Memory, memory, formatBytes),
		}
		out = append(out, n)
	}
	return out, nil
}

// podsOn returns the unfinished Pods on a node, regardless of the caller's permissions.
func (s *server) podsOn(name string) ([]*corev1.Pod, error) {
	pods, err := decodeAll[*corev1.Pod](s.store().List(object.KindPod, "", object.NodeIndex(name)))
	return slices.DeleteFunc(pods, core.PodFinished), err
}

type nodeDetails struct {
	Name        string
	Node        *node // nil if the caller may not read the cluster's status
	Explanation *explanation
	Pods        *podTable
	Actions     []action
}

func (s *server) nodePage(ctx context.Context, v *view) (any, error) {
	key := state.Key{Kind: object.KindNode, Name: v.query.Get("name")}
	obj, err := s.get(ctx, key)
	if err != nil {
		return nil, err
	}
	v.Title = "Node " + key.Name
	out := &nodeDetails{Name: key.Name, Explanation: s.explanation(ctx, v, key), Actions: s.nodeActions(ctx, obj)}
	status, err := s.status(ctx)
	if err != nil {
		return nil, err
	}
	if status != nil {
		nodes, err := s.nodes(ctx, status)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(nodes, func(n *node) bool { return n.Name == key.Name }); i >= 0 {
			out.Node = nodes[i]
		}
	}
	pods, err := s.podsOn(key.Name)
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return !slices.Contains(v.Visible, pod.Namespace) })
	out.Pods = s.podTable(pods, s.podUsage(ctx, v), v.query.Get("q"))
	out.Pods.Namespaces = true
	return out, err
}

// silentNodes returns the nodes that do not respond while there is no leader to declare them lost.
// The stored status of their Pods may be wrong, so "skein status" does not count those as ready.
func (s *server) silentNodes() map[string]bool {
	cfg := &s.Backend.Cfg
	silent := map[string]bool{}
	if cfg.Consensus.Leader() != "" {
		return silent
	}
	health := cfg.Peers.Health()
	for _, row := range s.store().List(object.KindNode, "", "") {
		silent[row.Key.Name] = row.Key.Name != cfg.Name && health[row.Key.Name].State != "alive"
	}
	return silent
}
