package object

import (
	"maps"
	"slices"
)

// FormatCompose is the first stored format in which all nodes inspect images and honor the Pod
// annotations of Compose services.
const FormatCompose = 12

// AnnotationImageDigests, on a Pod or a Pod template, maps image references to the digests that its
// containers run, as a JSON object. It is keyed by reference so that it stops applying to a
// container whose image is edited.
const AnnotationImageDigests = "compose.skein.dev/image-digests"

// RequestedDigests returns the digests in AnnotationImageDigests.
func RequestedDigests(annotations map[string]string) []string {
	return slices.Collect(maps.Values(parseDigests(annotations[AnnotationImageDigests])))
}
