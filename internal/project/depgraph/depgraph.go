// Package depgraph describes the dependencies between the services of a Compose project, and the
// order that follows from them.
package depgraph

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// A Condition is the state that a dependency must reach before the dependent service starts.
type Condition string

// The conditions of depends_on.
const (
	Started   Condition = "service_started"
	Healthy   Condition = "service_healthy"
	Completed Condition = "service_completed_successfully"
)

// An Edge is the dependency of one workload on a container of another. Edges are stored.
type Edge struct {
	On        string        `json:"on"`
	Container string        `json:"container,omitempty"`
	Condition Condition     `json:"condition,omitempty"`
	Optional  bool          `json:"optional,omitempty"` // required: false
	Restart   bool          `json:"restart,omitempty"`  // restart: true
	Timeout   time.Duration `json:"timeout,omitempty"`  // until the health check has a result
	// FromSidecar is true if the dependent service is not the first one of its Pod.
	FromSidecar bool `json:"fromSidecar,omitempty"`
}

// A Graph maps each workload to its dependencies.
type Graph map[string][]Edge

// Parse returns the dependencies in a workload's annotation, such as "cache,db:restart". The
// annotation has no conditions, so each is Healthy.
func Parse(text string) (edges []Edge) {
	for entry := range strings.SplitSeq(text, ",") {
		name, option, _ := strings.Cut(entry, ":")
		if name != "" {
			edges = append(edges, Edge{On: name, Condition: Healthy, Restart: option == "restart"})
		}
	}
	return edges
}

// Upstream returns the workloads on which name depends, directly or indirectly.
func (g Graph) Upstream(name string) []string {
	all := []string{name}
	seen := map[string]bool{name: true}
	for i := 0; i < len(all); i++ {
		for _, e := range g[all[i]] {
			if !seen[e.On] {
				seen[e.On] = true
				all = append(all, e.On)
			}
		}
	}
	return all[1:]
}

// RestartedWith returns the workloads that depend directly on name with "restart: true", sorted.
func (g Graph) RestartedWith(name string) (dependents []string) {
	for other, edges := range g {
		if slices.ContainsFunc(edges, func(e Edge) bool { return e.On == name && e.Restart }) {
			dependents = append(dependents, other)
		}
	}
	slices.Sort(dependents)
	return dependents
}

// Acyclic returns g without cycles and without edges to unknown workloads. Compose allows no cycle
// of services, but services that share a Pod can form one with another Pod. The dependencies of a
// Pod's first service then take precedence.
func (g Graph) Acyclic() Graph {
	out := Graph{}
	for _, fromSidecar := range []bool{false, true} {
		for _, name := range slices.Sorted(maps.Keys(g)) {
			for _, e := range g[name] {
				_, known := g[e.On]
				if !known || e.FromSidecar != fromSidecar {
					continue
				}

				closesCycle := e.On == name || slices.Contains(out.Upstream(e.On), name)
				if !closesCycle {
					out[name] = append(out[name], e)
				}
			}
		}
	}
	return out
}

// Depths returns the length of each workload's longest chain of dependencies.
func (g Graph) Depths() map[string]int {
	acyclic := g.Acyclic()
	depths := map[string]int{}

	var depth func(name string) int
	depth = func(name string) int {
		if d, ok := depths[name]; ok {
			return d
		}

		deepest := 0
		for _, e := range acyclic[name] {
			deepest = max(deepest, depth(e.On)+1)
		}
		depths[name] = deepest
		return deepest
	}

	for name := range g {
		depth(name)
	}
	return depths
}

// Cycle returns a path that ends where it starts, or nil if g has none. It visits each edge once.
func (g Graph) Cycle() []string {
	var path []string
	position := map[string]int{} // in path
	finished := map[string]bool{}

	var search func(name string) []string
	search = func(name string) []string {
		if finished[name] {
			return nil
		}
		if i, ok := position[name]; ok {
			return append(path[i:], name)
		}

		position[name] = len(path)
		path = append(path, name)
		for _, e := range g[name] {
			if cycle := search(e.On); cycle != nil {
				return cycle
			}
		}
		path = path[:len(path)-1]
		finished[name] = true
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(g)) {
		if cycle := search(name); cycle != nil {
			return cycle
		}
	}
	return nil
}
