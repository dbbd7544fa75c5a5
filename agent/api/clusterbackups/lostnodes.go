package clusterbackups

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// The server that is rebuilt from a backup need not have the name of the lost one. A restore therefore
// renames the node in every object that requires it.

// replaceNodes chooses the replacements for the backup's lost nodes, and changes the objects accordingly.
func (r *restore) replaceNodes() error {
	named := map[string]bool{}
	for _, name := range r.req.GetHosts().GetPathNodes() {
		named[name] = true
	}
	for _, obj := range r.objects {
		renameNodes(obj, func(name string) string {
			_, isRevision := obj.(*object.Revision) // an old one may name a node that is no longer needed
			if !isRevision && isRestorable(obj) {
				named[name] = true
			}
			return name
		})
	}

	replacements, err := r.chooseReplacements(slices.Sorted(maps.Keys(named)))
	if err != nil || len(replacements) == 0 {
		return err
	}
	r.out.Hosts.Nodes = replacements

	rename := func(name string) string { return cmp.Or(replacements[name], name) }
	r.recordReplacements(replacements)
	for _, obj := range r.objects {
		renameNodes(obj, rename)
	}
	return nil
}

// chooseReplacements returns the new name of each node that is replaced. named has the nodes of the backup.
func (r *restore) chooseReplacements(named []string) (map[string]string, error) {
	var present []string
	for _, row := range r.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if !r.isLost(row.Key.Name) {
			present = append(present, row.Key.Name)
		}
	}
	lost := slices.DeleteFunc(slices.Clone(named), func(name string) bool { return slices.Contains(present, name) })

	replacements, err := parseReplacements(r.req.GetHosts().GetNodes(), named, lost, present)
	if err != nil {
		return nil, err
	}
	if len(replacements) == 0 && r.isRebuild(named, lost, present) {
		replacements[lost[0]] = present[0]
	}

	for _, name := range r.req.GetHosts().GetPathNodes() {
		if !slices.Contains(lost, name) || replacements[name] != "" {
			continue
		}

		flag := "--node NAME"
		if len(lost) > 1 {
			flag = "--node " + name + "=NAME"
		}
		return nil, usageError("choose the node that replaces it with "+flag+"; available nodes: "+summarize(present, ", "),
			"the backup has host paths of node %.80s, which is lost or not in this cluster; nothing was changed", name)
	}
	return replacements, nil
}

// isRebuild reports whether the only node of a new cluster is the obvious replacement of the only lost one.
func (r *restore) isRebuild(named, lost, present []string) bool {
	if r.ownBackup || len(lost) != 1 || len(present) != 1 {
		return false
	}
	hasOtherNodes := len(r.Cfg.Consensus.Store().List(object.KindNode, "", "")) > 1
	return !hasOtherNodes && !slices.Contains(named, present[0])
}

// parseReplacements parses the values of --node.
func parseReplacements(values, named, lost, present []string) (map[string]string, error) {
	replacements := map[string]string{}
	for _, value := range values {
		old, next, isPair := strings.Cut(value, "=")
		if !isPair {
			next = value
		}

		switch {
		case !slices.Contains(present, next):
			return nil, usageError("available nodes: "+summarize(present, ", "), "node %.80q is lost or not in this cluster", next)
		case isPair && !slices.Contains(named, old):
			return nil, usageError("the backup needs these nodes: "+cmp.Or(summarize(named, ", "), "none"), "the backup needs no node %.80q", old)
		case isPair:
		case len(lost) == 0 && slices.Contains(named, next), len(named) == 0:
			continue
		case len(lost) == 0:
			return nil, usageError("to replace a node that still exists, use --node OLD=NEW", "the cluster has all nodes of the backup: %s", summarize(named, ", "))
		case len(lost) > 1:
			return nil, usageError("use --node OLD=NEW for each", "the backup needs several lost nodes: %s", summarize(lost, ", "))
		default:
			old = lost[0]
		}

		if replacements[old] != "" {
			return nil, backend.BadRequest("--node names two replacements for node %.80s", old)
		}
		replacements[old] = next
	}
	return replacements, nil
}

// recordReplacements annotates the projects whose Compose files select a replaced node, and warns about
// other workloads whose manifests do. It must precede the renaming.
func (r *restore) recordReplacements(replacements map[string]string) {
	selected := map[string]map[string]string{} // by project
	var manifests []string
	for _, obj := range r.objects {
		template, ok := object.PodTemplateOf(obj)
		if !ok || !object.KindOf(obj).Manifest || !isRestorable(obj) {
			continue
		}
		if mounts, _ := placement.MountsOf(template); len(mounts.Paths) > 0 && !mounts.OwnNode {
			continue // the placement has selected the node
		}

		renameNodes(obj, func(name string) string {
			namespace := obj.GetNamespace()
			switch {
			case replacements[name] == "":
			case !release.IsService(namespace, template.Meta):
				manifests = append(manifests, describe(obj))
			case selected[namespace] == nil:
				selected[namespace] = map[string]string{name: replacements[name]}
			default:
				selected[namespace][name] = replacements[name]
			}
			return name
		})
	}

	for _, ns := range all[*corev1.Namespace](r.objects) {
		if nodes := selected[ns.Name]; nodes != nil {
			for original, earlier := range inplace.ReplacedNodes(ns.Annotations) {
				nodes[original] = cmp.Or(replacements[earlier], earlier)
			}
			kind.SetJSONAnnotation(ns, inplace.AnnotationReplacedNodes, nodes)
		}
	}
	if len(manifests) > 0 {
		r.warn("these workloads now select the new node; change its name in their manifests too: %s", summarize(slices.Compact(manifests), ", "))
	}
}

// renameNodes applies rename to each node that an object requires or prefers.
func renameNodes(obj object.Object, rename func(string) string) {
	apply := func(name *string) {
		if *name != "" {
			*name = rename(*name)
		}
	}

	switch obj := obj.(type) {
	case *placement.ProjectPlacement:
		apply(&obj.Spec.Node)
	case *cluster.DockerProject:
		apply(&obj.Spec.Node)
	case *projectnetwork.DockerNetwork:
		apply(&obj.Spec.Node)
		obj.Name = obj.Spec.ObjectName()
	case *projectnetwork.ProjectNetwork:
		if obj.Spec.Origin != nil {
			apply(&obj.Spec.Origin.Node)
		}
	case *corev1.PersistentVolume:
		if obj.Spec.NodeAffinity != nil {
			renameInSelector(obj.Spec.NodeAffinity.Required, apply)
		}
	}

	template, ok := object.PodTemplateOf(obj)
	if !ok {
		return
	}
	spec := template.Spec
	if _, isPod := obj.(*corev1.Pod); !isPod { // a restored Pod is scheduled again
		apply(&spec.NodeName)
	}
	if name := spec.NodeSelector[corev1.LabelHostname]; name != "" {
		spec.NodeSelector[corev1.LabelHostname] = rename(name)
	}
	if spec.Affinity != nil && spec.Affinity.NodeAffinity != nil {
		renameInSelector(spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, apply)
		for _, preferred := range spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			renameInTerm(preferred.Preference, apply)
		}
	}
}

func renameInSelector(selector *corev1.NodeSelector, apply func(*string)) {
	if selector == nil {
		return
	}
	for _, term := range selector.NodeSelectorTerms {
		renameInTerm(term, apply)
	}
}

// renameInTerm leaves the nodes that a term excludes. The only node of a new cluster must run everything.
func renameInTerm(term corev1.NodeSelectorTerm, apply func(*string)) {
	for _, e := range slices.Concat(term.MatchExpressions, term.MatchFields) {
		namesNodes := e.Key == corev1.LabelHostname || e.Key == metav1.ObjectNameField
		if !namesNodes || e.Operator != corev1.NodeSelectorOpIn {
			continue
		}
		for i := range e.Values {
			apply(&e.Values[i])
		}
	}
}

func usageError(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint, format, args...)
}
