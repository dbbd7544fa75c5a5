package object

import (
	"maps"
	"slices"
)

// FormatCompose is the first stored format in which all nodes inspect images and honor the Pod
// annotations of Compose services.
const FormatCompose = 12

// AnnotationImageDigests, on a Pod or a Pod template, is a JSON object that maps image references
// to the digests that the containers must run. The keys are references rather than container names,
// so that an entry no longer applies once the container's image is edited.
const AnnotationImageDigests = "compose.skein.dev/image-digests"

// RequestedDigests returns the digests in AnnotationImageDigests.
func RequestedDigests(annotations map[string]string) []string {
	return slices.Collect(maps.Values(parseDigests(annotations[AnnotationImageDigests])))
}
