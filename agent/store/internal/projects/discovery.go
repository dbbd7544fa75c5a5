package projects

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// WarnDiscovery describes the grant of a discovery socket whenever it changes.
func (ru *Rules) WarnDiscovery(set *request.Set, i int) ([]string, error) {
	ns := set.Out.Objects[i].(*corev1.Namespace)
	row, _ := ru.Rows().Get(object.KeyOf(ns))
	old, err := lookup.DecodeNamespace(row)
	if err != nil {
		return nil, err
	}
	if old == nil {
		old = &corev1.Namespace{}
	}

	prefix := "namespace/" + ns.Name + ": "
	visible := discovery.Visible(ns.Name, ns.Annotations)
	if visible == nil {
		if len(discovery.Named(ns.Annotations)) <= len(discovery.Named(old.Annotations)) {
			return nil, nil
		}
		return []string{prefix + "it has no discovery socket that could list other projects; allow one with: skein annotate namespace " +
			ns.Name + " " + discovery.AnnotationGrant + "=" + discovery.Allow}, nil
	}

	var warnings []string
	before := discovery.Visible(ns.Name, old.Annotations)
	listChanged := !slices.Equal(before, visible)
	if listChanged {
		warnings = append(warnings, prefix+discovery.Consequence(ns.Name, visible))
	}
	readsMore := listChanged || !discovery.LogsGranted(old.Annotations)
	if readsMore && discovery.LogsGranted(ns.Annotations) {
		warnings = append(warnings, prefix+discovery.LogsConsequence(ns.Name))
	}

	for _, name := range visible {
		if name == ns.Name || slices.Contains(before, name) {
			continue
		}
		if why := ru.whyUnlisted(name); why != "" {
			warnings = append(warnings, prefix+why)
		}
	}
	return warnings, nil
}

// whyUnlisted returns why a grant alone does not show the services of a namespace, or "".
func (ru *Rules) whyUnlisted(namespace string) string {
	if _, exists := ru.Rows().Get(state.Key{Kind: object.KindNamespace, Name: namespace}); !exists {
		return "the namespace " + namespace + " does not exist; any project that gets this name will be listed"
	}
	if _, isPreview := ru.Rows().Get(object.ProjectCopyKey(namespace)); isPreview {
		return namespace + " is a preview, and stays hidden"
	}

	for _, row := range ru.Rows().List(object.KindDeployment, namespace, object.LabelIndex(release.LabelProject, namespace)) {
		meta, err := object.Meta(row)
		if err == nil && meta.GetAnnotations()[discovery.AnnotationContainers] == "" {
			return "the services of " + namespace + " are listed after the next apply of its Compose file"
		}
	}
	return ""
}
