package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

type object = map[string]any

// converter builds the objects of one project.
type converter struct {
	project    *types.Project
	unresolved *types.Project // the project with paths as written in the files
	sources    *sources
	env        *projectEnv
	namespace  string
	root       string            // root of the local file system
	fetched    bool              // the Compose file came from a URL
	builds     map[string]*Build // by service name
	out        *Manifest
	refused    []Note
	images     map[string]*Image // by service name; use converter.image
	claims     claimSet
	mounted    map[string]string // path of the mounted file that each object holds, by KIND/NAME
	objects    map[string]bool   // other objects already added, as KIND/NAME
	bindings   []binding         // published ports
	routed     map[string][]int  // the ports that Ingresses use, by workload

	imageFields map[string][]autoupdate.Field // that have been read, by service name
	formulas    autoupdate.Formulas

	placing       *placing // nil unless the project is in place
	localRefusals int      // how many of refused concern the mounts of local files

	discovery Discovery
	net       *networking // nil unless the project gets a ProjectNetwork

	storedFiles storedFiles
	mountsZone  bool // a service mounts a time zone file, which this machine may lack

	protections map[string]*protection // by volume; use converter.protection
	soleUsers   map[string]string      // the service that mounts each volume with one writer
}

func (c *converter) refuse(at, hint, format string, args ...any) {
	c.refused = append(c.refused, Note{At: at, Text: fmt.Sprintf(format, args...), Hint: hint})
}

// external records an object that must already exist, ignoring duplicates.
func (c *converter) external(at, kind, name, subject, create string) {
	c.require(at, kind, name, subject+" is declared external", create)
}

// require is like external, but the message starts with why, such as "secret a is used".
func (c *converter) require(at, kind, name, why, create string) {
	// "skein convert" replaces "but does not exist" in this text.
	external := External{Note: Note{At: at, Text: why + " but does not exist", Hint: create}, Kind: kind, Name: name}
	if !slices.Contains(c.out.External, external) {
		c.out.External = append(c.out.External, external)
	}
}

func (c *converter) warn(at, format string, args ...any) {
	c.out.Warnings = append(c.out.Warnings, Note{At: at, Text: fmt.Sprintf(format, args...)})
}

// warnUntilFixed is like warn for a warning with NeedsAction.
func (c *converter) warnUntilFixed(at, format string, args ...any) {
	c.out.Warnings = append(c.out.Warnings, Note{At: at, Text: fmt.Sprintf(format, args...), NeedsAction: true})
}

// PartOf is the label on every object of a project except its Namespace.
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

// markWorkload marks the most recently added object as the workload that runs s.
func (c *converter) markWorkload(s types.ServiceConfig) {
	c.out.Objects[len(c.out.Objects)-1].Service = s.Name
}

func (c *converter) labels(app string) object {
	labels := object{PartOf: c.namespace}
	if app != "" {
		labels["app"] = app
	}
	return labels
}

// claimLabels returns the labels of a claim.
func (c *converter) claimLabels() object { return object{PartOf: c.namespace, Component: Data} }

func (c *converter) convert() {
	c.mounted = map[string]string{}
	c.objects = map[string]bool{}
	c.protections = map[string]*protection{}
	c.soleUsers = map[string]string{}
	c.imageFields = map[string][]autoupdate.Field{}
	c.formulas = newFormulas()
	if c.namespace == "" {
		c.refuse("", "set a project name with -p", "the project has no name")
		return
	}
	namespace := c.put(c.sources.at("name"), "v1", "Namespace", c.namespace, nil, nil)
	annotations := object{FileAnnotation: c.out.Source}
	namespace["metadata"] = object{"name": c.namespace, "annotations": annotations}
	c.checkKeys()
	if len(c.project.Services) == 0 {
		hint := ""
		if len(c.project.DisabledServices) > 0 {
			hint = "select a profile with --profile"
		}
		c.refuse(c.sources.at("services"), hint, "there are no services to run")
		return
	}
	c.checkNames()
	c.checkDriveLetters()
	c.warnUnreadOptions()
	c.resolveContainerRefs()
	c.checkSchedules()
	c.planBuilds()
	c.planUpdates()
	c.planClaims()
	c.recordDirectories(annotations)
	c.recordRequiredPaths(annotations)
	c.out.remoteClaims = c.claims.remote
	for _, group := range c.groups() {
		c.workload(group)
		c.recordExposed(group)
	}
	c.recordUnmounted()
	c.ingresses()
	c.describeContainers()
	c.applyLabels()
	c.policies()
	c.declareNetworks()
	c.linkDependencies()
	c.placeMounts()
	c.bindJobsToData()
	c.versionFiles()
	c.addUpdateRecords()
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
			c.refuse(c.sources.at("services", name), "", "service name %s must contain a letter or digit", quote(name))
		}
		if other, ok := taken[short]; ok {
			c.refuse(c.sources.at("services", name), "rename one of the services", "%s and %s (%s) would both be named %s in the cluster", name, other, c.sources.at("services", other), short)
		}
		taken[short] = name
	}
}

// resolveContainerRefs rewrites references such as "container:db1" to refer to the service with
// that container_name.
func (c *converter) resolveContainerRefs() {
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

// groups partitions the services into Pods. A service that uses another service's network joins
// that service's Pod. Each Pod is named after the first service of its group.
func (c *converter) groups() [][]types.ServiceConfig {
	owner := func(s types.ServiceConfig) string {
		for range len(c.project.Services) {
			target, ok := strings.CutPrefix(s.NetworkMode, types.ServicePrefix)
			if !ok {
				break
			}
			s = c.project.Services[target]
		}
		return s.Name
	}
	members := map[string][]types.ServiceConfig{}
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		if target := owner(s); target != name {
			members[target] = append(members[target], s)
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

// workload adds the objects for a group of services that share a Pod.
func (c *converter) workload(group []types.ServiceConfig) {
	first := group[0]
	app := objectName(first.Name)
	at := c.sources.at("services", first.Name)
	p := &pod{
		c: c, app: app, group: group, volumes: map[string]object{}, annotations: object{}, labels: c.labels(app), selector: object{}, security: object{},
		overIPv4: map[string]bool{},
	}
	for _, s := range group {
		c.checkRestart(s)
		p.add(s)
	}
	spec := p.spec()
	p.recordPlaced(spec)
	if p.nodePaths {
		c.out.hostPathSpecs = append(c.out.hostPathSpecs, spec)
	}
	template := object{"metadata": p.meta(), "spec": spec}
	if isScheduled(first) {
		c.cronJob(first, app, template)
		return
	}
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
			spec["replicas"] = first.GetScale() // otherwise omit it, so that apply preserves "skein scale"
		}
		put(spec, "strategy", p.updateStrategy(first))
		p.recordOutage(nestedObject(spec, "strategy"))
	}
	fields := c.put(at, "apps/v1", kind, app, c.labels(app), object{"spec": spec})
	annotateFailureAction(fields, first)
	c.markWorkload(first)
	c.expose(p)
}

// FileAnnotation records on the Namespace which file the project was applied from. Compose uses the
// same key for this.
const FileAnnotation = "com.docker.compose.project.config_files"

// NodeAnnotation records on the Namespace which node has the host paths that the Compose file
// mounts.
const NodeAnnotation = "compose.skein.dev/node"

// Component is the key of a label that marks two special kinds of project objects. The value Once
// marks the Jobs of services that run once; only the latest Job of each service is kept. The value
// Data marks claims, which are deleted only at the user's explicit request, and the Secrets that have
// EnvLabel. No selector prunes either.
const (
	Component = "app.kubernetes.io/component"
	Once      = "once"
	Data      = "data"
)

// sortedKeys returns the keys of m in sorted order.
func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}
