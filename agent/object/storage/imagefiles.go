package storage

import (
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// AnnotationImageFiles is written by a person on a Pod, or on the template of one: the claims, by
// their own names or those of the Pod's volumes, separated by commas, that begin with the files which
// the image has at their paths, as Docker's volumes do.
const AnnotationImageFiles = "skein.dev/image-files"

// FormatImageFiles is the stored format whose builds know AnnotationImageFiles.
const FormatImageFiles = kind.FormatReleased + 4

// ImageFiles are the names that annotations have of claims which begin with the files of the image.
func ImageFiles(annotations map[string]string) []string {
	value, given := annotations[AnnotationImageFiles]
	if !given {
		return nil
	}
	return strings.Split(value, ",")
}

// BeginsWithImage tells whether a volume of a Pod, which is a claim, begins with the files of the image.
func BeginsWithImage(pod *corev1.Pod, v *corev1.Volume) bool {
	names := ImageFiles(pod.Annotations)
	return slices.Contains(names, v.Name) || slices.Contains(names, core.ClaimOf(pod, v))
}

func checkImageFiles(value string) error {
	if slices.ContainsFunc(strings.Split(value, ","), func(name string) bool { return name == "" || strings.TrimSpace(name) != name }) {
		return errors.New("want names of claims, separated by commas")
	}
	return nil
}
