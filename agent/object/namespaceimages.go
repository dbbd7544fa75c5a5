package object

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/imagename"
)

// NamespaceImage returns the reference under which a namespace's own image ref is stored. ref must
// be in familiar form. A reference that already belongs to a namespace is returned unchanged.
func NamespaceImage(namespace, ref string) string { return imagename.InNamespace(namespace, ref) }

// SplitImage is the inverse of NamespaceImage. It returns "" and ref for an image that all
// namespaces share.
func SplitImage(ref string) (namespace, name string) { return imagename.Split(ref) }

// ImageFromDocker returns the image with a digest that a namespace has taken over from Docker, or nil.
// Such an image hides no tag, so only the Pods that are pinned to its digest get it. The caller must not
// modify the result.
func ImageFromDocker(store *state.Store, namespace, digest string) *Image {
	if digest == "" {
		return nil
	}
	for _, row := range store.List(KindImage, "", kind.IndexDigest+digest) {
		img, err := Shared[Image](row)
		if err != nil {
			continue
		}
		if owner, _ := SplitImage(img.Spec.Reference); owner == namespace && imagename.IsFromDocker(img.Spec.Reference) {
			return img
		}
	}
	return nil
}

// ResolveImage returns the familiar reference of the image that a Pod of namespace gets for ref:
// the namespace's own image of that name if it has one, and otherwise the shared one. A Pod that is
// pinned to a digest of the shared image keeps that image. The same applies to an ImageFromDocker.
func ResolveImage(store *state.Store, namespace, ref, digest string) string {
	shared := podspec.FamiliarImage(ref)
	if namespace == "" {
		return shared
	}
	if img := ImageFromDocker(store, namespace, digest); img != nil {
		return img.Spec.Reference
	}

	hasDigest := func(ref string) bool {
		img := ImageOf(store, ref)
		return digest != "" && (img != nil && img.Spec.Digest == digest || ImageOf(store, EarlierImage(ref, digest)) != nil)
	}
	own := NamespaceImage(namespace, shared)
	if hasDigest(own) || ImageOf(store, own) != nil && !hasDigest(shared) {
		return own
	}
	return shared
}

// ImageOf returns the Image of a familiar reference, or nil. Object names are not unique to a
// reference, because ImageName uses a weak hash.
func ImageOf(store *state.Store, ref string) *Image {
	row, ok := store.Get(state.Key{Kind: KindImage, Name: ImageName(ref)})
	if !ok {
		return nil
	}
	img, err := Decode[Image](row)
	if err != nil || img.Spec.Reference != ref {
		return nil
	}
	return img
}

// IsPushedImage reports whether an image was uploaded to the cluster. A registry may have an unrelated image
// with its name.
func IsPushedImage(store *state.Store, namespace, reference, digest string) bool {
	name := ResolveImage(store, namespace, reference, "")
	return slices.ContainsFunc([]string{name, EarlierImage(name, digest)}, func(name string) bool {
		image := ImageOf(store, name)
		return image != nil && !image.Spec.Registry
	})
}
