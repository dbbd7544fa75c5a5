package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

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
	drafts     []*draft          // the objects so far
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

func (c *converter) labels(app string) map[string]string {
	labels := map[string]string{PartOf: c.namespace}
	if app != "" {
		labels["app"] = app
	}
	return labels
}

// claimLabels returns the labels of a claim.
func (c *converter) claimLabels() map[string]string {
	return map[string]string{PartOf: c.namespace, Component: Data}
}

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
	annotations := map[string]string{FileAnnotation: c.out.Source}
	c.put(c.sources.at("name"), "v1", "Namespace", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: c.namespace, Annotations: annotations}})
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
	c.recordBackupChoices(annotations)
	c.recordSources(annotations)
	c.recordProfilePaths(annotations)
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
	c.replaceNodes()
	c.placeOnOrigin()
	c.placeMounts()
	c.bindJobsToData()
	c.versionFiles()
	c.addUpdateRecords()
	c.finish()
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
	p := &pod{
		c: c, app: app, group: group, volumes: map[string]corev1.VolumeSource{}, labels: c.labels(app),
		annotations: map[string]string{}, selector: map[string]string{}, overIPv4: map[string]bool{},
	}
	for _, s := range group {
		c.checkRestart(s)
		p.add(s)
	}
	spec := p.spec()
	p.recordPlaced()
	template := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: p.labels, Annotations: p.annotations}, Spec: spec}

	switch {
	case isScheduled(first):
		c.cronJob(p, template)
		return
	case c.runsOnce(first):
		c.job(p, template)
	case isGlobal(first):
		c.daemonSet(p, template)
	default:
		c.deployment(p, template)
	}
	c.expose(p)
}

func (c *converter) daemonSet(p *pod, template corev1.PodTemplateSpec) {
	set := &appsv1.DaemonSet{
		ObjectMeta: c.meta(p.app, c.labels(p.app)),
		Spec:       appsv1.DaemonSetSpec{Selector: selecting("app", p.app), Template: template},
	}
	c.put(p.at(p.group[0]), "apps/v1", "DaemonSet", set).markWorkload(p, &set.Spec.Template)
}

func (c *converter) deployment(p *pod, template corev1.PodTemplateSpec) {
	s := p.group[0]
	deployment := &appsv1.Deployment{
		ObjectMeta: c.meta(p.app, c.labels(p.app)),
		Spec:       appsv1.DeploymentSpec{Selector: selecting("app", p.app), Template: template, Strategy: p.updateStrategy(s)},
	}
	if setsReplicas(s) { // otherwise omit them, so that apply preserves "skein scale"
		deployment.Spec.Replicas = new(toInt32(s.GetScale()))
	}
	annotateFailureAction(deployment, s)
	p.recordOutage(deployment.Spec.Strategy)
	c.put(p.at(s), "apps/v1", "Deployment", deployment).markWorkload(p, &deployment.Spec.Template)
}

// selecting returns a selector for one label.
func selecting(key, value string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{key: value}}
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
