package storage

import (
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// AnnotationImageFiles is set by the user on a Pod or template. It lists the claims whose volumes
// are initially populated with the files that the image has at the mount path, as Docker does for
// its volumes. Entries are claim names or Pod volume names, separated by commas.
const AnnotationImageFiles = "skein.dev/image-files"

// ImageFiles returns the names listed in AnnotationImageFiles.
func ImageFiles(annotations map[string]string) []string {
	value, ok := annotations[AnnotationImageFiles]
	if !ok {
		return nil
	}
	return strings.Split(value, ",")
}

// PopulatedFromImage reports whether a Pod's claim volume is initially populated from the image.
func PopulatedFromImage(pod *corev1.Pod, v *corev1.Volume) bool {
	names := ImageFiles(pod.Annotations)
	return slices.Contains(names, v.Name) || slices.Contains(names, core.ClaimOf(pod, v))
}

func checkImageFiles(value string) error {
	if slices.ContainsFunc(strings.Split(value, ","), func(name string) bool { return name == "" || strings.TrimSpace(name) != name }) {
		return errors.New("must be claim names separated by commas")
	}
	return nil
}
