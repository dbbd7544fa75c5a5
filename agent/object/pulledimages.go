package object

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/consensus/state"
)

// A program from a registry may upgrade its data when it starts, and its earlier versions may damage
// the result. The cluster therefore does not return to such an image by itself. Images that a user has
// built are exempt, because their author also writes the migrations.

// ReplacesPulledImage reports whether two images of a namespace differ, and one of them is from a
// registry. Each is a reference, followed by "@" and its digest if that is known.
func ReplacesPulledImage(store *state.Store, namespace, from, to string) bool {
	fromRef, fromDigest, _ := strings.Cut(from, "@")
	toRef, toDigest, _ := strings.Cut(to, "@")

	same := fromRef == toRef
	if fromDigest != "" && toDigest != "" {
		same = fromDigest == toDigest
	}
	if same {
		return false
	}
	return isPulled(store, namespace, fromRef, fromDigest) || isPulled(store, namespace, toRef, toDigest)
}

// isPulled reports whether an image is not known to have been built, pushed or imported.
func isPulled(store *state.Store, namespace, ref, digest string) bool {
	name := ResolveImage(store, namespace, ref, digest)
	img := cmp.Or(ImageOf(store, EarlierImage(name, digest)), ImageOf(store, name))
	return img == nil || img.Spec.Registry
}

// ReplacedPulledImages returns the containers for which ReplacesPulledImage holds between two
// revisions. A container that is new in the later revision counts unless it reuses an earlier image.
func ReplacedPulledImages(store *state.Store, earlier, later *Revision) (containers []string) {
	before := revisionImages(earlier)
	for name, image := range revisionImages(later) {
		replaces := true
		for other, old := range before {
			isCounterpart := other == name || before[name] == ""
			if isCounterpart && !ReplacesPulledImage(store, later.Namespace, old, image) {
				replaces = false
			}
		}
		if replaces {
			containers = append(containers, name)
		}
	}
	return containers
}

// revisionImages returns the images of a Revision by container, with their digests if those are known.
func revisionImages(rev *Revision) map[string]string {
	template := &rev.Spec.Template
	requested := DigestsByReference(template.Annotations)
	ran := Pins(rev.Annotations)

	images := map[string]string{}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		images[c.Name] = c.Image
		if digest := cmp.Or(requested[c.Image], ran[c.Name]); digest != "" && !strings.Contains(c.Image, "@") {
			images[c.Name] += "@" + digest
		}
	}
	return images
}
