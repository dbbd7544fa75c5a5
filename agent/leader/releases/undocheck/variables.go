package undocheck

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// changedVariables returns the sorted names of the variables that differ between two versions of the
// same services.
func changedVariables(a, b plan.Objects) []string {
	changed := map[string]bool{}
	for _, workload := range a.Workloads() {
		other := b.WorkloadOf(plan.ServiceOf(workload))
		if other == nil {
			continue
		}

		inA := variablesOf(workload, a)
		inB := variablesOf(other, b)
		for _, set := range []map[variable]bool{inA, inB} {
			for v := range set {
				if inA[v] != inB[v] {
					changed[v.name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(changed))
}

type variable struct{ container, name, value string }

// variablesOf returns the variables of a workload, with the values that the project's Secrets have.
func variablesOf(workload object.Object, project plan.Objects) map[variable]bool {
	template, _ := object.PodTemplateOf(workload)
	variables := map[variable]bool{}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		for _, env := range c.Env {
			variables[variable{container: c.Name, name: env.Name, value: valueOf(env, project)}] = true
		}
	}
	return variables
}

func valueOf(env corev1.EnvVar, project plan.Objects) string {
	if env.ValueFrom == nil || env.ValueFrom.SecretKeyRef == nil {
		return env.Value
	}

	ref := env.ValueFrom.SecretKeyRef
	if secret, ok := project.Find(release.Ref{Kind: object.KindSecret, Name: ref.Name}).(*corev1.Secret); ok {
		return string(secret.Data[ref.Key])
	}
	return ref.Name + "/" + ref.Key
}
