// Package cluster describes the kinds that Kubernetes does not have: what a cluster keeps of
// its images, its tokens and its keys.
package cluster

import (
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/bytesize"
)

// ImageKind describes Images.
func ImageKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Image", APIVersion: kind.Group, Short: "img", Since: kind.FormatReleased,
		Restore: kind.RestoreNever, Deletion: kind.DeleteAtOnce, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Fields Selectable Default Validate Immutable Spec Status PodTemplate Scale Health RestoreStatus Explain",
	}, kind.Parts[Image]{
		Columns: imageColumns,
		Index:   func(i *Image) []string { return []string{kind.IndexDigest + i.Spec.Digest} },
	})
}

var imageColumns = []kind.ColumnOf[Image]{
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
	{Name: kind.ColumnAge, Cell: func(i *Image, _ *kind.TableOptions) string { return kind.Stamp(i.CreationTimestamp.Time) }},
}

// An Image is one image that some node can give to others. It is named by
// ImageName.
type Image struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              ImageSpec `json:"spec"`
}

// ImageSpec says what a reference stands for in this cluster.
type ImageSpec struct {
	Reference string `json:"reference"` // "skein/demo:v1"
	Digest    string `json:"digest"`    // of the manifest or index, "sha256:…"
	MediaType string `json:"mediaType,omitempty"`
	Size      int64  `json:"size,omitempty"` // bytes of all its blobs
	// Layers are those blobs, as far as somebody had it: none where nobody has.
	Layers []ImageLayer `json:"layers,omitempty"`
	// Registry tells that the reference was resolved at its registry, where it may
	// come to mean something else.
	Registry bool `json:"registry,omitempty"`
	// Manifests are the digests of the manifests below the index of an image that was pushed with
	// several platforms. A node has a complete copy if its status lists all of them.
	Manifests []string `json:"manifests,omitempty"`
}

// An ImageLayer is a blob that an image is made of, and others may be too.
type ImageLayer struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size"` // bytes
}

// MaxLayers bounds how many layers of an image are told.
const MaxLayers = 128
