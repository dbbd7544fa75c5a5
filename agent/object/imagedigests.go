package object

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// AnnotationImages maps container names to the image digests that a Revision's first Pod ran,
// because a tag may later point to another image. The annotation is set on the Revision and on its
// later Pods.
const AnnotationImages = annotationPrefix + "images"

// Pins parses AnnotationImages, dropping values that are not digests.
func Pins(annotations map[string]string) map[string]string {
	return parseDigests(annotations[AnnotationImages])
}

// parseDigests parses a JSON object of digests, and drops the values that are not digests.
func parseDigests(text string) map[string]string {
	var out map[string]string
	if text == "" || json.Unmarshal([]byte(text), &out) != nil {
		return nil
	}
	for name, digest := range out {
		if !isDigest(digest) {
			delete(out, name)
		}
	}
	return out
}

// Pin sets AnnotationImages on obj to the digests that pod ran. It returns false and does nothing
// unless all of the Pod's containers have run.
func Pin(obj Object, pod *corev1.Pod) bool {
	digests := map[string]string{}
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range list {
			if isDigest(list[i].ImageID) {
				digests[list[i].Name] = list[i].ImageID
			}
		}
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			if digests[list[i].Name] == "" {
				return false
			}
		}
	}
	kind.SetJSONAnnotation(obj, AnnotationImages, digests)
	return true
}

// RunImages returns the digests that a Pod, a Revision or a workload's template is pinned to.
func RunImages(row *state.Row) ([]string, error) {
	obj, err := DecodeAny(row)
	if err != nil {
		return nil, err
	}
	var out []string
	if template, ok := PodTemplateOf(obj); ok {
		out = RequestedDigests(template.Meta.Annotations)
	}
	switch obj := obj.(type) {
	case *Revision:
		out = slices.AppendSeq(out, maps.Values(Pins(obj.Annotations)))
	case *corev1.Pod:
		for _, list := range [][]corev1.Container{obj.Spec.InitContainers, obj.Spec.Containers} {
			for i := range list {
				if digest := PinnedImage(obj, list[i].Name); digest != "" {
					out = append(out, digest)
				}
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// PinnedImage returns the digest that a container must run, or "" if the node resolves the image's
// tag. AnnotationImageDigests takes precedence. Otherwise, a container in a Pod of a Revision keeps
// the digest that it ran before, and uses the Revision's digest if it has not run yet. Other Pods
// are not pinned, as in Kubernetes.
func PinnedImage(pod *corev1.Pod, container string) string {
	if digests := parseDigests(pod.Annotations[AnnotationImageDigests]); len(digests) > 0 {
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			if c.Name == container && digests[c.Image] != "" {
				return digests[c.Image]
			}
		}
	}
	if owner := controllerKind(pod); owner != KindRevision {
		return ""
	}
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range list {
			if list[i].Name == container && isDigest(list[i].ImageID) {
				return list[i].ImageID
			}
		}
	}
	return Pins(pod.Annotations)[container]
}

// EarlierImage returns the name of an image whose tag has since moved to another image.
func EarlierImage(ref, digest string) string { return ref + "@" + digest }

func controllerKind(pod *corev1.Pod) string {
	if owner := BuiltinController(pod); owner != nil {
		return owner.Kind
	}
	return ""
}

func isDigest(s string) bool {
	hex, ok := strings.CutPrefix(s, "sha256:")
	return ok && len(hex) == 64 && strings.Trim(hex, "0123456789abcdef") == ""
}
