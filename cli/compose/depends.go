package compose

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
)

// A Condition is the state that a dependency must reach before the dependent service starts.
type Condition string

// The conditions of depends_on.
const (
	Started   Condition = types.ServiceConditionStarted
	Healthy   Condition = types.ServiceConditionHealthy
	Completed Condition = types.ServiceConditionCompletedSuccessfully
)

// A Dependency is an entry of depends_on. It is either written in the file or implied by links,
// volumes_from or network_mode.
type Dependency struct {
	Service     string // as named in the file
	Container   string // the container of Service
	Workload    string // the service whose Pod runs Container, as in Document.Service
	Condition   Condition
	Optional    bool          // required: false
	Restart     bool          // restart: true
	Timeout     time.Duration // maximum time for the health check to report a result
	FromSidecar bool          // the dependent service is not the first service of its Pod
}

// Dependencies returns the dependencies of a service's Pod on other Pods.
func (m *Manifest) Dependencies(service string) []Dependency { return m.dependencies[service] }

const (
	// DependsOnAnnotation lists the dependencies of a workload, so that down and restart can order
	// services without reading the Compose file. An example value is "cache,db:restart".
	DependsOnAnnotation = "compose.skein.dev/depends-on"
	// restartWithAnnotation holds a hash of the Pod templates of the dependencies that have
	// "restart: true". A change to such a dependency thus also changes the Pod template of the
	// dependent service and restarts it.
	restartWithAnnotation = "compose.skein.dev/restart-with"
)

// ParseDependsOn returns the workloads in a DependsOnAnnotation, and whether each has restart: true.
func ParseDependsOn(text string) map[string]bool {
	out := map[string]bool{}
	for entry := range strings.SplitSeq(text, ",") {
		if name, restart := strings.CutSuffix(entry, ":restart"); name != "" {
			out[name] = out[name] || restart
		}
	}
	return out
}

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
			dependency := Dependency{
				Service: other, Container: objectName(other), Workload: owners[other], Condition: Condition(d.Condition),
				Optional: !d.Required, Restart: d.Restart, FromSidecar: name != owner,
			}
			if h := c.healthcheck(c.project.Services[other]); h != nil && dependency.Condition == Healthy {
				dependency.Timeout = h.maxDuration()
			}
			c.out.dependencies[owner] = append(c.out.dependencies[owner], dependency)
		}
	}
	c.annotateDependencies()
}

func (c *converter) annotateDependencies() {
	versions := map[string]string{} // computed first, because the loop below changes the templates
	for _, o := range c.out.Objects {
		if o.Service != "" {
			versions[o.Service] = hash(c.keyed(o.Service, o.Template(), c.out.mountedData(o))...)
		}
	}
	for _, o := range c.out.Objects {
		var entries, restartWith []string
		for _, d := range c.out.dependencies[o.Service] {
			entry := objectName(d.Workload)
			if d.Restart {
				entry = entry + ":restart"
				restartWith = append(restartWith, versions[d.Workload])
			}
			entries = append(entries, entry)
		}

		slices.Sort(entries)
		if len(entries) > 0 {
			annotate(nestedObject(o.Fields, "metadata"), DependsOnAnnotation, strings.Join(slices.Compact(entries), ","))
		}
		if len(restartWith) > 0 && !o.IsJob() && !o.IsScheduled() {
			annotate(nestedObject(o.Fields, "spec", "template", "metadata"), restartWithAnnotation, hash(restartWith))
		}
	}
}

func annotate(metadata object, key, value string) {
	if nestedObject(metadata, "annotations") == nil {
		metadata["annotations"] = object{}
	}
	nestedObject(metadata, "annotations")[key] = value
}

// hash returns a short digest of values that consist of maps, slices, strings and numbers.
func hash(values ...any) string {
	text, _ := json.Marshal(values)
	return fmt.Sprintf("%x", sha256.Sum256(text))[:8]
}

// Closure returns the workloads that service depends on, directly or indirectly.
func (m *Manifest) Closure(service string) []string {
	all := []string{service}
	for i := 0; i < len(all); i++ {
		for _, d := range m.dependencies[all[i]] {
			if !slices.Contains(all, d.Workload) {
				all = append(all, d.Workload)
			}
		}
	}
	return all[1:]
}

// Workload returns the object that runs a service, or nil if the project has no such service.
func (m *Manifest) Workload(service string) *Object {
	if i := slices.IndexFunc(m.Objects, func(o Object) bool { return o.Service != "" && o.Service == m.owners[service] }); i >= 0 {
		return &m.Objects[i]
	}
	return nil
}
