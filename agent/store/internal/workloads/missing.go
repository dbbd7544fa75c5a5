package workloads

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// WarnMissingConfig warns about required Secrets and ConfigMaps that neither exist nor are in the
// set. Each object is reported once. The warning for a Secret lists all the keys that the set's
// workloads read from it.
func (ru *Rules) WarnMissingConfig(set *request.Set) {
	missing := map[state.Key]int{} // index of the result that gets the warning
	keys := map[state.Key][]string{}
	var order []state.Key
	for i, obj := range set.Out.Objects {
		template, hasTemplate := object.PodTemplateOf(obj)
		if !hasTemplate || set.Out.Results[i].Action == manifest.Unchanged {
			continue
		}
		podspec.EachConfig(template.Spec, func(kind string, name *string, optional *bool) {
			key := state.Key{Kind: kind, Namespace: obj.GetNamespace(), Name: *name}
			if _, seen := missing[key]; seen || *name == "" || optional != nil && *optional {
				return
			}
			if _, exists := ru.Rows().Get(key); !exists && !set.Contains(key) {
				missing[key] = i
				order = append(order, key)
			}
		})
		for name, read := range SecretKeys(template.Spec) {
			key := state.Key{Kind: object.KindSecret, Namespace: obj.GetNamespace(), Name: name}
			keys[key] = append(keys[key], read...)
		}
	}
	for _, key := range order {
		i := missing[key]
		obj := set.Out.Objects[i]
		warning := fmt.Sprintf("%s %q is waiting for %s %q, which does not exist", object.KindOf(obj).Singular, obj.GetName(), key.Kind, key.Name)
		if key.Kind == object.KindSecret {
			warning += "; to create it, run: skein create secret generic " + key.Name + describe.NamespaceFlag(key.Namespace) + secretKeyFlags(keys[key])
		}
		set.Out.Results[i].Warnings = append(set.Out.Results[i].Warnings, warning)
	}
}

// SecretKeys returns the keys that a Pod references, by Secret name.
func SecretKeys(spec *corev1.PodSpec) map[string][]string {
	out := map[string][]string{}
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			for _, e := range list[i].Env {
				if e.ValueFrom != nil && e.ValueFrom.SecretKeyRef != nil {
					ref := e.ValueFrom.SecretKeyRef
					out[ref.Name] = append(out[ref.Name], ref.Key)
				}
			}
		}
	}
	for i := range spec.Volumes {
		if v := spec.Volumes[i].Secret; v != nil {
			for _, item := range v.Items {
				out[v.SecretName] = append(out[v.SecretName], item.Key)
			}
		}
	}
	return out
}

// secretKeyFlags returns the "skein create secret" flags for keys. It suggests random values for
// passwords.
func secretKeyFlags(keys []string) string {
	if len(keys) == 0 {
		return " --from-literal KEY=VALUE"
	}
	slices.Sort(keys)
	out := ""
	for _, key := range slices.Compact(keys) {
		if strings.Contains(strings.ToLower(key), "pass") {
			out += " --random " + key
		} else {
			out += " --from-literal " + key + "=VALUE"
		}
	}
	return out
}
