package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

type object = map[string]any

// A converter makes the objects of one project.
type converter struct {
	project    *types.Project
	written    *types.Project // with paths as they stand in the files
	sources    *sources
	namespace  string
	root       string            // of this machine's own files
	fetched    bool              // the Compose file is from an address
	builds     map[string]*Build // by service name
	out        *Manifest
	refused    []Note
	images     map[string]*Image // by service name; see image
	oldCluster bool              // some nodes have a build of format 11 or older
	claims     claimSet
	mounted    map[string]string // paths of files by the objects that keep them, as KIND/NAME
	objects    map[string]bool   // others, as KIND/NAME
	bindings   []binding         // published ports
}

func (c *converter) refuse(at, hint, format string, args ...any) {
	c.refused = append(c.refused, Note{At: at, Text: fmt.Sprintf(format, args...), Hint: hint})
}

// external notes an object that is to be there already, once.
func (c *converter) external(at, kind, name, what, create string) {
	one := External{Note: Note{At: at, Text: what + " is external, and not there", Hint: create}, Kind: kind, Name: name}
	if !slices.Contains(c.out.External, one) {
		c.out.External = append(c.out.External, one)
	}
}

func (c *converter) warn(at, format string, args ...any) {
	c.out.Warnings = append(c.out.Warnings, Note{At: at, Text: fmt.Sprintf(format, args...)})
}

// PartOf is the label of all objects of a project but its namespace.
const PartOf = "app.kubernetes.io/part-of"

// put adds an object to the manifest.
func (c *converter) put(at, apiVersion, kind, name string, labels object, rest object) object {
	meta := object{"name": name}
	if kind != "Namespace" {
		meta["namespace"] = c.namespace
	}
	if len(labels) > 0 {
		meta["labels"] = labels
	}
	fields := object{"apiVersion": apiVersion, "kind": kind, "metadata": meta}
	for key, value := range rest {
		fields[key] = value
	}
	c.out.Objects = append(c.out.Objects, Object{Fields: fields, At: at})
	return fields
}

// starts says that the last object is what starts a service.
func (c *converter) starts(s types.ServiceConfig) {
	c.out.Objects[len(c.out.Objects)-1].Service = s.Name
}

func (c *converter) labels(app string) object {
	labels := object{PartOf: c.namespace}
	if app != "" {
		labels["app"] = app
	}
	return labels
}

// data are the labels of a claim.
func (c *converter) data() object { return object{PartOf: c.namespace, Component: Data} }

func (c *converter) convert() {
	c.mounted, c.objects = map[string]string{}, map[string]bool{}
	if c.namespace == "" {
		c.refuse("", "name it with -p", "the project has no name")
		return
	}
	namespace := c.put(c.sources.at("name"), "v1", "Namespace", c.namespace, nil, nil)
	namespace["metadata"] = object{"name": c.namespace, "annotations": object{FileAnnotation: c.out.Source}}
	c.checkKeys()
	if len(c.project.Services) == 0 {
		hint := ""
		if len(c.project.DisabledServices) > 0 {
			hint = "choose one with --profile"
		}
		c.refuse(c.sources.at("services"), hint, "no service is to run")
		return
	}
	c.checkNames()
	c.byService()
	c.planBuilds()
	c.planClaims()
	c.out.remoteClaims = c.claims.remote
	for _, group := range c.groups() {
		c.workload(group)
	}
	c.applyLabels()
	c.policies()
	c.linkDependencies()
	for _, name := range c.project.ServiceNames() {
		c.out.services = append(c.out.services, objectName(name))
	}
	for _, name := range sortedKeys(c.project.DisabledServices) {
		c.out.disabled = append(c.out.disabled, objectName(name))
	}
}

// checkNames refuses services whose objects would have the same name.
func (c *converter) checkNames() {
	taken := map[string]string{}
	for _, name := range c.project.ServiceNames() {
		short := objectName(name)
		if short == "" {
			c.refuse(c.sources.at("services", name), "", "%s has no letter or digit", quote(name))
		}
		if other, ok := taken[short]; ok {
			c.refuse(c.sources.at("services", name), "rename one of them", "%s and %s (%s) are both called %s here", name, other, c.sources.at("services", other), short)
		}
		taken[short] = name
	}
}

// byService names the services whose containers are meant: "container:db1" is of the service that
// has this container_name.
func (c *converter) byService() {
	owners := map[string]string{}
	for name, s := range c.project.Services {
		if s.ContainerName != "" {
			owners[types.ContainerPrefix+s.ContainerName] = types.ServicePrefix + name
		}
	}
	for name, s := range c.project.Services {
		for _, mode := range []*string{&s.NetworkMode, &s.Ipc, &s.Pid} {
			*mode = cmp.Or(owners[*mode], *mode)
		}
		c.project.Services[name] = s
	}
}

// groups are the services that run together: one that has the network of another is in its Pod.
// The first of each gives the Pod its name.
func (c *converter) groups() [][]types.ServiceConfig {
	owner := func(s types.ServiceConfig) string {
		for range len(c.project.Services) {
			of, ok := strings.CutPrefix(s.NetworkMode, types.ServicePrefix)
			if !ok {
				break
			}
			s = c.project.Services[of]
		}
		return s.Name
	}
	members := map[string][]types.ServiceConfig{}
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		if of := owner(s); of != name {
			members[of] = append(members[of], s)
		}
	}
	var out [][]types.ServiceConfig
	for _, name := range c.project.ServiceNames() {
		if s := c.project.Services[name]; owner(s) == name {
			out = append(out, append([]types.ServiceConfig{s}, members[name]...))
		}
	}
	return out
}

// workload makes the objects of services that share a Pod.
func (c *converter) workload(group []types.ServiceConfig) {
	first := group[0]
	app := objectName(first.Name)
	at := c.sources.at("services", first.Name)
	p := &pod{
		c: c, app: app, group: group, volumes: map[string]object{}, annotations: object{}, labels: c.labels(app), selector: object{}, security: object{},
	}
	for _, s := range group {
		c.checkRestart(s)
		p.add(s)
	}
	spec := p.spec()
	if p.nodePaths {
		c.out.onNode = append(c.out.onNode, spec)
	}
	template := object{"metadata": p.meta(), "spec": spec}
	if c.runsOnce(first) {
		c.job(group, app, template)
		c.expose(p)
		return
	}
	spec = object{"selector": object{"matchLabels": object{"app": app}}, "template": template}
	kind := "DaemonSet"
	if first.Deploy == nil || first.Deploy.Mode != "global" {
		kind = "Deployment"
		if first.Scale != nil || first.Deploy != nil && first.Deploy.Replicas != nil {
			spec["replicas"] = first.GetScale() // else it begins with one, and stays as "skein scale" sets it
		}
		put(spec, "strategy", p.update(first))
	}
	c.put(at, "apps/v1", kind, app, c.labels(app), object{"spec": spec})
	c.starts(first)
	c.expose(p)
}

// FileAnnotation says on the namespace which file it was made of, by the name that Compose gives
// this itself.
const FileAnnotation = "com.docker.compose.project.config_files"

// NodeAnnotation says on the namespace which node has the folders that the file names.
const NodeAnnotation = "compose.skein.dev/node"

// Component tells two sorts of objects of a project from the others: the Jobs of services that run
// once, of which the last version alone is kept, and the claims of its volumes, which nothing
// removes but a person who asks for that.
const (
	Component = "app.kubernetes.io/component"
	Once      = "once"
	Data      = "data"
)

// sortedKeys are the keys of a map in their order.
func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}
