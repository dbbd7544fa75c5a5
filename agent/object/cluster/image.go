// Package cluster describes the kinds that are specific to skein: images, tokens, keys and backup
// schedules.
package cluster

import (
	"slices"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// ImageKind describes Images.
func ImageKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Image", APIVersion: kind.Group, Short: "img",
		Restore: kind.RestoreNever, Deletion: kind.DeleteAtOnce, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Fields Selectable Default Validate Immutable Spec Status PodTemplate Scale Health RestoreStatus Explain",
	}, kind.Parts[Image]{
		Columns: imageColumns,
		Index:   func(i *Image) []string { return []string{kind.IndexDigest + i.Spec.Digest} },
	})
}

var imageColumns = []kind.ColumnOf[Image]{
	{Name: "Name", Kubernetes: func(i *Image, _ *kind.TableOptions) string { return i.Name }},
	{Name: "REFERENCE", Cell: func(i *Image, _ *kind.TableOptions) string { return i.Spec.Reference }},
	{Name: "DIGEST", Cell: func(i *Image, opt *kind.TableOptions) string {
		if opt.Wide {
			return i.Spec.Digest
		}
		return kind.ShortDigest(i.Spec.Digest)
	}},
	{Name: "SIZE", Cell: func(i *Image, _ *kind.TableOptions) string { return bytesize.Decimal(i.Spec.Size) }},
	{Name: "NODES", Cell: func(i *Image, opt *kind.TableOptions) string {
		if opt.Holders == nil {
			return "-"
		}
		return strconv.Itoa(opt.Holders(i.Spec.Digest))
	}},
	kind.AgeColumn[Image](),
}

// An Image is a container image that some node can serve to other nodes. ImageName computes its
// name.
type Image struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              ImageSpec `json:"spec"`
}

// DeepCopyObject implements runtime.Object.
func (i *Image) DeepCopyObject() runtime.Object {
	out := *i
	i.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Layers = slices.Clone(i.Spec.Layers)
	out.Spec.Manifests = slices.Clone(i.Spec.Manifests)
	return &out
}

// ImageSpec records what a reference resolves to in this cluster.
type ImageSpec struct {
	Reference string `json:"reference"` // "skein/demo:v1"
	Digest    string `json:"digest"`    // manifest or index digest, "sha256:…"
	MediaType string `json:"mediaType,omitempty"`
	Size      int64  `json:"size,omitempty"` // total size of its blobs in bytes
	// Layers lists the image's blobs. It is empty until some node has had the image.
	Layers []ImageLayer `json:"layers,omitempty"`
	// Registry means that the reference was resolved by querying its registry. The tag there may
	// later point to another image.
	Registry bool `json:"registry,omitempty"`
	// Manifests are the digests of the per-platform manifests of a multi-platform image that was
	// pushed. A node has a complete copy of the image if the node's status lists all of these
	// digests.
	Manifests []string `json:"manifests,omitempty"`
}

// An ImageLayer is one blob of an image. Images can share layers.
type ImageLayer struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size"` // bytes
}

// MaxLayers is the maximum number of layers that are recorded for an image.
const MaxLayers = 128
