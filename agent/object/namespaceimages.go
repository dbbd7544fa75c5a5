package object

import (
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// FormatNamespaceImages is the stored format that introduces the images of a namespace and expiry
// rules. An older node would look for a namespace's image in a registry.
const FormatNamespaceImages = 13

// namespaceImagePrefix starts the reference under which the cluster stores an image that belongs to
// one namespace. The domain is reserved for private use, so no public registry has such a name.
const namespaceImagePrefix = "ns.skein.internal/"

// A registry's port is not valid in the path of a reference, so its colon is stored as "__".
var storedPort = regexp.MustCompile(`^([^/]+)__([0-9]+/)`)

// NamespaceImage returns the reference under which a namespace's own image ref is stored. ref must
// be in familiar form. A reference that already belongs to a namespace is returned unchanged.
func NamespaceImage(namespace, ref string) string {
	if strings.HasPrefix(ref, namespaceImagePrefix) {
		return ref
	}
	if first, rest, ok := strings.Cut(ref, "/"); ok {
		ref = strings.Replace(strings.ToLower(first), ":", "__", 1) + "/" + rest
	}
	return namespaceImagePrefix + namespace + "/" + ref
}

// SplitImage is the inverse of NamespaceImage. It returns "" and ref for an image that all
// namespaces share.
func SplitImage(ref string) (namespace, name string) {
	rest, owned := strings.CutPrefix(ref, namespaceImagePrefix)
	namespace, name, ok := strings.Cut(rest, "/")
	if !owned || !ok {
		return "", ref
	}
	return namespace, storedPort.ReplaceAllString(name, "$1:$2")
}

// ResolveImage returns the familiar reference of the image that a Pod of namespace gets for ref:
// the namespace's own image of that name if it has one, and otherwise the shared one. A Pod that is
// pinned to a digest of the shared image keeps that image.
func ResolveImage(store *state.Store, namespace, ref, digest string) string {
	shared := podspec.FamiliarImage(ref)
	if namespace == "" {
		return shared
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
