package compose

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// A Dependency is an entry of depends_on. It is either written in the file or implied by links,
// volumes_from or network_mode.
type Dependency struct {
	depgraph.Edge        // On is the service whose Pod runs Container, as in Document.Service
	Service       string // as named in the file
}

// Dependencies returns the dependencies of a service's Pod on other Pods.
func (m *Manifest) Dependencies(service string) []Dependency { return m.dependencies[service] }

const (
	// DependsOnAnnotation lists the dependencies of a workload, so that down and restart can order
	// services without reading the Compose file. An example value is "cache,db:restart".
	DependsOnAnnotation   = "compose.skein.dev/depends-on"
	restartWithAnnotation = autoupdate.AnnotationRestartWith
)

// linkDependencies records the dependencies between the project's workloads.
func (c *converter) linkDependencies() {
	owners := map[string]string{}
	for _, group := range c.groups() {
		for _, s := range group {
			owners[s.Name] = group[0].Name
		}
	}
	c.out.owners = owners
	c.out.dependencies = map[string][]Dependency{}
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		owner := owners[name]
		c.checkHealthy(s)
		for _, other := range sortedKeys(s.DependsOn) {
			if owners[other] == "" || owners[other] == owner { // in an inactive profile, or in the same Pod
				continue
			}
			d := s.DependsOn[other]
			dependency := Dependency{Service: other, Edge: depgraph.Edge{
				On: owners[other], Container: objectName(other), Condition: depgraph.Condition(d.Condition),
				Optional: !d.Required, Restart: d.Restart, FromSidecar: name != owner,
			}}
			if h := c.healthcheck(c.project.Services[other]); h != nil && dependency.Condition == depgraph.Healthy {
				dependency.Timeout = h.maxDuration()
			}
			c.out.dependencies[owner] = append(c.out.dependencies[owner], dependency)
		}
	}
	c.recordRestartFormulas()
	c.annotateDependencies()
}

// templateVersion returns the values whose change restarts the dependents of a workload.
func (c *converter) templateVersion(workload *draft, template *corev1.PodTemplateSpec) []any {
	return c.keyed(workload.service, apifields.Encode(template), c.mountedData(workload))
}

func (c *converter) annotateDependencies() {
	versions := map[string]string{} // computed first, because the loop below changes the templates
	for _, w := range c.workloads() {
		versions[w.service] = hash(c.templateVersion(w, w.template)...)
	}
	for _, w := range c.workloads() {
		var entries, restartWith []string
		for _, d := range c.out.dependencies[w.service] {
			entry := objectName(d.On)
			if d.Restart {
				entry = entry + ":restart"
				restartWith = append(restartWith, versions[d.On])
			}
			entries = append(entries, entry)
		}

		slices.Sort(entries)
		if len(entries) > 0 {
			annotate(w, DependsOnAnnotation, strings.Join(slices.Compact(entries), ","))
		}
		if len(restartWith) > 0 && !w.runsToCompletion() {
			annotate(w.template, restartWithAnnotation, hash(restartWith))
		}
	}
}

func hash(values ...any) string { return autoupdate.Hash(values...) }

// Graph returns the dependencies between the project's workloads, named as in Document.Service.
func (m *Manifest) Graph() depgraph.Graph {
	graph := depgraph.Graph{}
	for _, workload := range m.owners {
		graph[workload] = nil
	}
	for workload, dependencies := range m.dependencies {
		for _, d := range dependencies {
			graph[workload] = append(graph[workload], d.Edge)
		}
	}
	return graph
}

// Workload returns the object that runs a service, or nil if the project has no such service.
func (m *Manifest) Workload(service string) *Object {
	if i := slices.IndexFunc(m.Objects, func(o Object) bool { return o.Service != "" && o.Service == m.owners[service] }); i >= 0 {
		return &m.Objects[i]
	}
	return nil
}
