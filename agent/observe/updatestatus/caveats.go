package updatestatus

import (
	"path"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// Caveats describes why a project may get fewer updates than its policy suggests.
func Caveats(store *state.Store, namespace string) (texts []string, _ error) {
	row, ok := store.Get(state.Key{Kind: object.KindConfigMap, Namespace: namespace, Name: autoupdate.ObjectName})
	if !ok {
		return nil, nil
	}
	config, err := object.Decode[corev1.ConfigMap](row)
	if err != nil {
		return nil, err
	}
	policy, err := autoupdate.ParsePolicy(config.Data[autoupdate.PolicyKey])
	if err != nil {
		return nil, nil //nolint:nilerr // release.Updates has this error
	}
	mounts, err := mountPaths(store, namespace)
	if err != nil {
		return nil, err
	}

	for _, rule := range policy.Rules {
		for _, caveat := range rule.Caveats(mounts[podspec.FamiliarImage(rule.Reference)]) {
			texts = append(texts, "in project "+namespace+", "+Printable(caveat))
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts), nil
}

// mountPaths returns the paths at which a project's services have volumes, by familiar reference.
func mountPaths(store *state.Store, namespace string) (map[string][]string, error) {
	paths := map[string][]string{}
	for _, row := range store.List(object.KindDeployment, namespace, object.LabelIndex(release.LabelProject, namespace)) {
		d, err := object.Decode[appsv1.Deployment](row)
		if err != nil {
			return nil, err
		}
		for _, c := range slices.Concat(d.Spec.Template.Spec.InitContainers, d.Spec.Template.Spec.Containers) {
			reference := podspec.FamiliarImage(c.Image)
			for _, mount := range c.VolumeMounts {
				paths[reference] = append(paths[reference], path.Clean(mount.MountPath))
			}
		}
	}
	return paths, nil
}
