package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
)

// An oldVersion is an apiVersion that Kubernetes has removed. fill sets the defaults of the old
// version that differ from those of the current version, and returns a description of each default
// that it set.
type oldVersion struct {
	fill func(spec *value) (*value, []string)
}

// oldVersions lists, by kind, the removed versions that published manifests still use.
var oldVersions = map[string]map[string]oldVersion{
	object.KindDeployment: {
		"extensions/v1beta1": {combineFills(defaultSelector, defaultRollingUpdate)},
		"apps/v1beta1":       {combineFills(defaultSelector)},
		"apps/v1beta2":       {},
	},
	object.KindStatefulSet: {
		"apps/v1beta1": {combineFills(defaultSelector, defaultOnDelete)},
		"apps/v1beta2": {},
	},
	object.KindDaemonSet: {
		"extensions/v1beta1": {combineFills(defaultSelector, defaultOnDelete)},
		"apps/v1beta2":       {},
	},
	object.KindReplicaSet: {
		"extensions/v1beta1": {combineFills(defaultSelector)},
		"apps/v1beta2":       {},
	},
	object.KindCronJob:                 {"batch/v1beta1": {}, "batch/v2alpha1": {}},
	object.KindNetworkPolicy:           {"extensions/v1beta1": {}},
	object.KindIngress:                 {"extensions/v1beta1": {convertIngress}, "networking.k8s.io/v1beta1": {convertIngress}},
	object.KindIngressClass:            {"networking.k8s.io/v1beta1": {}},
	object.KindPodDisruptionBudget:     {"policy/v1beta1": {combineFills(dropEmptySelector)}},
	object.KindHorizontalPodAutoscaler: {"autoscaling/v2beta2": {}, "autoscaling/v2beta1": {combineFills(convertMetrics)}},
	object.KindPriorityClass:           {"scheduling.k8s.io/v1beta1": {}, "scheduling.k8s.io/v1alpha1": {}},
	object.KindStorageClass:            {"storage.k8s.io/v1beta1": {}},
	object.KindRole:                    {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindClusterRole:             {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindRoleBinding:             {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindClusterRoleBinding:      {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
}

// RemovedVersions returns the removed API versions of a kind that manifests may use.
func RemovedVersions(kind string) []string { return slices.Sorted(maps.Keys(oldVersions[kind])) }

// upgradeVersion converts a document with a removed apiVersion to the stored version and returns a
// warning. It returns any other document unchanged, without a warning.
func upgradeVersion(kind *object.Kind, doc *value) (converted *value, warning string) {
	version := doc.at("apiVersion").text
	old, known := oldVersions[kind.Name][version]
	if !known {
		return doc, ""
	}
	warning = fmt.Sprintf("%s is deprecated and was converted to %s", version, kind.APIVersion)
	converted = doc.with("apiVersion", func(v *value) pair { return pair{name: "apiVersion", val: scalar(v.line, kind.APIVersion)} })
	if old.fill != nil {
		converted = converted.with("spec", func(spec *value) pair {
			next, filled := old.fill(spec)
			if len(filled) > 0 {
				warning += " with " + strings.Join(filled, " and ")
			}
			return pair{name: "spec", val: next}
		})
	}
	return converted, warning
}

// combineFills returns a fill function that runs the given functions in order.
func combineFills(all ...func(*value) (*value, string)) func(*value) (*value, []string) {
	return func(spec *value) (*value, []string) {
		var warning []string
		for _, fill := range all {
			next, desc := fill(spec)
			spec = next
			if desc != "" {
				warning = append(warning, desc)
			}
		}
		return spec, warning
	}
}

// defaultSelector defaults the selector to the template's labels.
func defaultSelector(spec *value) (*value, string) {
	labels := spec.at("template").at("metadata").at("labels")
	if s := spec.at("selector"); s != nil && !s.empty() || labels == nil {
		return spec, ""
	}
	return spec.withField("selector", newMapping(labels.line, "matchLabels", labels)), "the template's labels as the selector"
}

// defaultRollingUpdate defaults the strategy to replacing one Pod at a time.
func defaultRollingUpdate(spec *value) (*value, string) {
	strategy := spec.at("strategy")
	if kind := strategy.at("type"); kind != nil && kind.text != "RollingUpdate" || strategy.at("rollingUpdate") != nil {
		return spec, ""
	}
	one := &value{shape: integer, line: spec.line, text: "1"}
	return spec.withField("strategy", newMapping(spec.line, "type", scalar(spec.line, "RollingUpdate"),
		"rollingUpdate", newMapping(spec.line, "maxUnavailable", one, "maxSurge", one))), "maxUnavailable: 1 and maxSurge: 1"
}

// defaultOnDelete defaults the update strategy to OnDelete, which keeps outdated Pods until they
// are deleted.
func defaultOnDelete(spec *value) (*value, string) {
	if s := spec.at("updateStrategy"); s != nil && !s.empty() {
		return spec, ""
	}
	return spec.withField("updateStrategy", newMapping(spec.line, "type", scalar(spec.line, "OnDelete"))), "updateStrategy: OnDelete"
}

// dropEmptySelector removes an empty selector. An empty selector matched no Pods in policy/v1beta1,
// but matches all Pods in policy/v1.
func dropEmptySelector(spec *value) (*value, string) {
	if s := spec.at("selector"); s == nil || !s.empty() {
		return spec, ""
	}
	return spec.withField("selector", &value{line: spec.line}), "an empty selector that matches no Pods"
}

// withField returns a copy of the mapping v with the named field added or replaced.
func (v *value) withField(name string, val *value) *value {
	if v.at(name) != nil {
		return v.with(name, func(*value) pair { return pair{name: name, val: val} })
	}
	out := *v
	out.fields = append(v.fields[:len(v.fields):len(v.fields)], pair{name: name, line: val.line, val: val})
	return &out
}
