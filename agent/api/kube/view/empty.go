package view

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

// EmptyResources returns read-only resources for unsupported kinds that controllers commonly watch.
// A controller exits if it cannot list one of its kinds. No rows of these kinds exist.
func EmptyResources() []resource.Resource {
	namespaced := func(r resource.Resource) resource.Resource {
		r.Namespaced = true
		return r
	}
	return []resource.Resource{
		emptyResource("certificates.k8s.io/v1", "CertificateSigningRequest", "csr"),
		emptyResource("storage.k8s.io/v1", "VolumeAttachment"),
		emptyResource("storage.k8s.io/v1", "CSIDriver"),
		emptyResource("storage.k8s.io/v1", "CSINode"),
		namespaced(emptyResource("storage.k8s.io/v1", "CSIStorageCapacity")),
	}
}

func emptyResource(apiVersion, kind string, shortNames ...string) resource.Resource {
	gvk := schema.FromAPIVersionAndKind(apiVersion, kind)
	plural := strings.ToLower(kind) + "s"
	if stem, ok := strings.CutSuffix(plural, "ys"); ok {
		plural = stem + "ies"
	}
	return resource.Resource{
		GroupVersionResource: gvk.GroupVersion().WithResource(plural), Kind: gvk, ShortNames: shortNames,
		New: newObject[placeholder], NewList: newObject[list[placeholder, *placeholder]],
		Stored: &resource.Stored{Sources: []resource.Source{{Kind: kind, Out: func(*state.Row) (runtime.Object, error) { return nil, nil }}}},
	}
}

// A placeholder is the type of an empty resource. Only bookmarks have this type.
type placeholder struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
}

// DeepCopyObject implements runtime.Object.
func (p *placeholder) DeepCopyObject() runtime.Object {
	return &placeholder{TypeMeta: p.TypeMeta, ObjectMeta: *p.DeepCopy()}
}
