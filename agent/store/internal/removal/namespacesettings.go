package removal

import (
	"encoding/json"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// maxNamespaceLabels is the maximum size, in bytes, of the labels that are copied to each volume.
const maxNamespaceLabels = 4 << 10

type namespaceSettings struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// Policies are the annotations that only an administrator may set.
	Policies map[string]string `json:"policies,omitempty"`
	// Enforced reports whether the Pod Security enforce label was active.
	Enforced bool `json:"enforced,omitempty"`
}

func newNamespaceSettings(ns *corev1.Namespace) namespaceSettings {
	out := namespaceSettings{Labels: maps.Clone(ns.Labels), Annotations: map[string]string{}, Policies: map[string]string{}}
	out.Enforced = podsecurity.IsActive(ns)
	delete(out.Labels, corev1.LabelMetadataName)
	size := 0
	for key, value := range out.Labels {
		size += len(key) + len(value)
	}
	if size > maxNamespaceLabels {
		maps.DeleteFunc(out.Labels, func(key, _ string) bool { return key != podsecurity.LabelEnforce })
	}
	for key, value := range ns.Annotations {
		domain, _, _ := strings.Cut(key, "/")
		switch {
		case core.IsPolicy(key):
			out.Policies[key] = value
		case strings.HasSuffix("."+domain, ".skein.dev") && !object.IsClusterAnnotation(key):
			out.Annotations[key] = value
		}
	}
	return out
}

// saveNamespaceSettings returns the operations that copy the settings of a namespace to its
// volumes. It is called when the namespace is deleted, because the volumes outlive the namespace.
func (p *Planner) saveNamespaceSettings(row *state.Row) (ops []*logv1.Op, err error) {
	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return nil, err
	}
	settings, err := json.Marshal(newNamespaceSettings(ns))
	if err != nil {
		return nil, err
	}
	for _, row := range p.Rows().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if v.Spec.ClaimRef == nil || v.Spec.ClaimRef.Namespace != ns.Name || !storage.IsManaged(v) || v.DeletionTimestamp != nil {
			continue
		}
		saved := v.Annotations[storage.AnnotationNamespaceSettings]
		if _, released := storage.KeptUntil(v); released && saved != "" { // from an earlier namespace of this name
			continue
		}
		if string(settings) == saved || string(settings) == "{}" && saved == "" {
			continue
		}
		if v.Annotations == nil {
			v.Annotations = map[string]string{}
		}
		v.Annotations[storage.AnnotationNamespaceSettings] = string(settings)
		op, err := object.Put(v, row.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}
