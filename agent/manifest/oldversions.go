package manifest

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/object"
)

// An oldVersion is an apiVersion that Kubernetes had of a kind and has no more. fill writes
// what it meant by fields that were left out, where today's version means something else, and
// says so in words.
type oldVersion struct {
	fill func(spec *value) (*value, []string)
}

// oldVersions are those that published manifests still have, by kind.
var oldVersions = map[string]map[string]oldVersion{
	object.KindDeployment: {
		"extensions/v1beta1": {fills(ownLabels, oneByOne)},
		"apps/v1beta1":       {fills(ownLabels)},
		"apps/v1beta2":       {},
	},
	object.KindStatefulSet: {
		"apps/v1beta1": {fills(ownLabels, onDelete)},
		"apps/v1beta2": {},
	},
	object.KindDaemonSet: {
		"extensions/v1beta1": {fills(ownLabels, onDelete)},
		"apps/v1beta2":       {},
	},
	object.KindReplicaSet: {
		"extensions/v1beta1": {fills(ownLabels)},
		"apps/v1beta2":       {},
	},
	object.KindCronJob:                 {"batch/v1beta1": {}, "batch/v2alpha1": {}},
	object.KindNetworkPolicy:           {"extensions/v1beta1": {}},
	object.KindPodDisruptionBudget:     {"policy/v1beta1": {fills(noPods)}},
	object.KindHorizontalPodAutoscaler: {"autoscaling/v2beta2": {}, "autoscaling/v2beta1": {fills(flatMetrics)}},
	object.KindPriorityClass:           {"scheduling.k8s.io/v1beta1": {}, "scheduling.k8s.io/v1alpha1": {}},
	object.KindStorageClass:            {"storage.k8s.io/v1beta1": {}},
	object.KindRole:                    {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindClusterRole:             {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindRoleBinding:             {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
	object.KindClusterRoleBinding:      {"rbac.authorization.k8s.io/v1beta1": {}, "rbac.authorization.k8s.io/v1alpha1": {}},
}

// modern returns a document of an apiVersion that Kubernetes has no more as one of the version
// that is stored, with a sentence about it; else the document itself, and none.
func modern(kind *object.Kind, doc *value) (now *value, told string) {
	was := doc.at("apiVersion").text
	old, known := oldVersions[kind.Name][was]
	if !known {
		return doc, ""
	}
	told = fmt.Sprintf("%s is an old version, which is read as %s", was, kind.APIVersion)
	now = doc.with("apiVersion", func(v *value) pair { return pair{name: "apiVersion", val: scalar(v.line, kind.APIVersion)} })
	if old.fill != nil {
		now = now.with("spec", func(spec *value) pair {
			next, filled := old.fill(spec)
			if len(filled) > 0 {
				told += " with " + strings.Join(filled, " and ")
			}
			return pair{name: "spec", val: next}
		})
	}
	return now, told
}

// fills applies several changes to a spec.
func fills(all ...func(*value) (*value, string)) func(*value) (*value, []string) {
	return func(spec *value) (*value, []string) {
		var told []string
		for _, fill := range all {
			next, what := fill(spec)
			if spec = next; what != "" {
				told = append(told, what)
			}
		}
		return spec, told
	}
}

// ownLabels selects Pods by the labels of the template, where no selector is given.
func ownLabels(spec *value) (*value, string) {
	labels := spec.at("template").at("metadata").at("labels")
	if s := spec.at("selector"); s != nil && !s.empty() || labels == nil {
		return spec, ""
	}
	return spec.plus("selector", mappingOf(labels.line, "matchLabels", labels)), "the labels of the template as its selector"
}

// oneByOne replaces one Pod at a time, where nothing else is given.
func oneByOne(spec *value) (*value, string) {
	strategy := spec.at("strategy")
	if kind := strategy.at("type"); kind != nil && kind.text != "RollingUpdate" || strategy.at("rollingUpdate") != nil {
		return spec, ""
	}
	one := &value{shape: integer, line: spec.line, text: "1"}
	return spec.plus("strategy", mappingOf(spec.line, "type", scalar(spec.line, "RollingUpdate"),
		"rollingUpdate", mappingOf(spec.line, "maxUnavailable", one, "maxSurge", one))), "maxUnavailable: 1 and maxSurge: 1"
}

// onDelete leaves the Pods of an older template alone until they are deleted, where nothing
// else is given.
func onDelete(spec *value) (*value, string) {
	if s := spec.at("updateStrategy"); s != nil && !s.empty() {
		return spec, ""
	}
	return spec.plus("updateStrategy", mappingOf(spec.line, "type", scalar(spec.line, "OnDelete"))), "updateStrategy: OnDelete"
}

// noPods takes away an empty selector, which meant no Pod and means all today.
func noPods(spec *value) (*value, string) {
	if s := spec.at("selector"); s == nil || !s.empty() {
		return spec, ""
	}
	return spec.plus("selector", &value{line: spec.line}), "an empty selector that finds no Pod"
}

// plus returns a copy of an object with a field of this name and value, in the place of one of
// that name.
func (v *value) plus(name string, val *value) *value {
	if v.at(name) != nil {
		return v.with(name, func(*value) pair { return pair{name: name, val: val} })
	}
	out := *v
	out.fields = append(v.fields[:len(v.fields):len(v.fields)], pair{name: name, line: val.line, val: val})
	return &out
}
