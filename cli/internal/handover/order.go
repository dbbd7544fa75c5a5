package handover

import (
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// stopOrder groups services into the steps in which they stop: each before its dependencies, and those
// with data as late as that allows, because a client may lack depends_on.
func stopOrder(graph depgraph.Graph, hasData map[string]bool) (steps [][]string) {
	graph = graph.Acyclic()
	left := slices.Sorted(maps.Keys(hasData))
	for len(left) > 0 {
		needed := map[string]bool{}
		for _, service := range left {
			for _, dependency := range graph.Upstream(service) {
				needed[dependency] = true
			}
		}

		step := slices.DeleteFunc(slices.Clone(left), func(service string) bool { return needed[service] })
		if stateless := slices.DeleteFunc(slices.Clone(step), func(service string) bool { return hasData[service] }); len(stateless) > 0 {
			step = stateless
		}
		steps = append(steps, step)
		left = slices.DeleteFunc(left, func(service string) bool { return slices.Contains(step, service) })
	}
	return steps
}

// serviceOf identifies the service of a container among those of all projects.
func serviceOf(c dockerengine.Container) string {
	return dockerengine.Project(c) + "/" + dockerengine.Service(c)
}

// dependencies returns the graph of the containers' services, by serviceOf.
func dependencies(containers []dockerengine.Container) depgraph.Graph {
	graph := depgraph.Graph{}
	for _, c := range containers {
		var edges []depgraph.Edge
		// The label reads "db:service_healthy:false,cache". Older versions of Compose omit the last fields.
		for entry := range strings.SplitSeq(c.Config.Labels[dockerengine.LabelDependsOn], ",") {
			fields := append(strings.Split(entry, ":"), string(depgraph.Started))
			edges = append(edges, depgraph.Edge{On: dockerengine.Project(c) + "/" + fields[0], Condition: depgraph.Condition(fields[1])})
		}

		joined := []string{string(c.HostConfig.NetworkMode), string(c.HostConfig.PidMode), string(c.HostConfig.IpcMode)}
		for _, other := range containers {
			if slices.Contains(joined, "container:"+other.ID) || slices.Contains(joined, "container:"+other.Name) {
				edges = append(edges, depgraph.Edge{On: serviceOf(other), Condition: depgraph.Started})
			}
		}
		graph[serviceOf(c)] = append(graph[serviceOf(c)], edges...)
	}
	return graph
}
