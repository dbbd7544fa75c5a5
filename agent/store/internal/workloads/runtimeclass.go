package workloads

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/runtimeclass"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// ApplyRuntimeClass completes the spec of a new Pod from its RuntimeClass, or returns why the Pod
// is refused. Later changes to the class never alter the Pod.
func ApplyRuntimeClass(st *state.Store, spec *corev1.PodSpec) error {
	return applyRuntimeClass(st, spec, nil)
}

// applyRuntimeClass is like ApplyRuntimeClass, but also considers the manifests that are applied
// with the Pod.
func applyRuntimeClass(st *state.Store, spec *corev1.PodSpec, set []manifest.Manifest) (err error) {
	var class *nodev1.RuntimeClass
	if spec.RuntimeClassName != nil {
		key := state.Key{Kind: object.KindRuntimeClass, Name: *spec.RuntimeClassName}
		if i := slices.IndexFunc(set, func(m manifest.Manifest) bool { return m.Key() == key }); i >= 0 {
			class = set[i].Object.(*nodev1.RuntimeClass)
		} else if row, ok := st.Get(key); ok {
			if class, err = object.Decode[nodev1.RuntimeClass](row); err != nil {
				return err
			}
		}
	}
	return runtimeclass.Apply(spec, class)
}

// AdmitRuntimeClass is the step that calls ApplyRuntimeClass for Pods that users create.
func (ru *Rules) AdmitRuntimeClass(w *request.Write) error {
	if w.Before != nil {
		return nil
	}
	if err := applyRuntimeClass(ru.Rows(), &w.Next.(*corev1.Pod).Spec, w.Set.Given); err != nil {
		return reject.Errorf(reject.Forbidden, `see "skein get runtimeclasses"; a Pod without runtimeClassName and overhead runs under `+runtimeclass.Handler,
			"pod/%s is rejected: %v%s", w.Key.Name, err, reject.NothingChanged)
	}
	return nil
}

// WarnMissingHandler warns about a RuntimeClass whose handler no node has.
func (ru *Rules) WarnMissingHandler(set *request.Set, i int) ([]string, error) {
	if why := runtimeclass.CheckHandler(set.Out.Objects[i].(*nodev1.RuntimeClass)); why != nil {
		return []string{why.Error() + ", so its Pods are rejected"}, nil //nolint:nilerr // the error is the warning
	}
	return nil, nil
}
