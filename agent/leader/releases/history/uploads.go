package history

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/consensus/state"
)

// withCurrentUploads gives a release from before a conversion the Secrets of the paths that are uploaded now.
// An undo would otherwise delete them, or mount a version that a later apply has deleted.
func withCurrentUploads(rows object.Getter, sealer object.Sealer, list plan.Objects) (plan.Objects, error) {
	mounted := map[string]string{} // the name of the Secret, by path
	for _, saved := range list.Workloads() {
		row, exists := rows.Get(object.KeyOf(saved))
		if !exists {
			continue
		}
		live, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		for source, path := range uploadsOf(live) {
			mounted[path] = source.SecretName
		}
	}

	for _, saved := range list.Workloads() {
		key := state.Key{Kind: object.KindSecret, Namespace: saved.GetNamespace()}
		isListed := func(obj object.Object) bool { return object.KeyOf(obj) == key }

		for source, path := range uploadsOf(saved) {
			key.Name = source.SecretName
			if !slices.ContainsFunc(list, isListed) && mounted[path] != "" {
				source.SecretName = mounted[path]
				key.Name = mounted[path]
			}

			row, exists := rows.Get(key)
			if !exists || slices.ContainsFunc(list, isListed) {
				continue
			}
			secret, err := object.OpenSecret(row, sealer)
			if err != nil {
				return nil, err
			}
			secret.ManagedFields = nil // as in encodeObjects
			list = append(list, secret)
		}
	}
	return list, nil
}

// uploadsOf returns the sources of a workload's uploads, with their paths.
func uploadsOf(workload object.Object) map[*corev1.SecretVolumeSource]string {
	template, _ := object.PodTemplateOf(workload)
	mounts, _ := placement.MountsOf(template)

	uploads := map[*corev1.SecretVolumeSource]string{}
	for _, v := range template.Spec.Volumes {
		if path := mounts.Paths[v.Name]; path != "" && v.Secret != nil {
			uploads[v.Secret] = path
		}
	}
	return uploads
}
