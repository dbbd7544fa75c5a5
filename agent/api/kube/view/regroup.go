package view

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// changedGroup reports whether a kind is served in two API groups.
func changedGroup(kind string) bool {
	return slices.Contains(manifest.RemovedVersions(kind), "extensions/v1beta1")
}

// isDecodable reports whether a document of a release is within the limits on input.
func isDecodable(document string) bool {
	const maxParseMemory = 8 << 20 // far above what an Ingress or a workload needs
	data := []byte(document)
	if inputsize.ParseMemory(data) > maxParseMemory {
		return false
	}
	size, err := inputsize.YAML(data, func(int) error { return nil })
	return err == nil && size.Memory() <= 2*maxParseMemory && !size.Exceeded()
}

// retain implements resource.Stored.Retain for a kind that is served in two API groups. Helm takes
// the two for different objects. When a chart changes the group, Helm updates the object in the new
// group and then deletes it in the old one.
func (h *helmReleases) retain(kind schema.GroupKind, obj metav1.Object) string {
	release, namespace := obj.GetAnnotations()["meta.helm.sh/release-name"], obj.GetAnnotations()["meta.helm.sh/release-namespace"]
	if release == "" || h.Secrets == nil {
		return ""
	}
	for document := range strings.SplitSeq(h.pendingManifest(namespace, release), "\n---") {
		var next metav1.PartialObjectMetadata
		if !strings.Contains(document, obj.GetName()) || !isDecodable(document) || yaml.Unmarshal([]byte(document), &next) != nil {
			continue
		}
		if next.Namespace == "" {
			next.Namespace = namespace
		}
		if next.Kind == kind.Kind && next.Namespace == obj.GetNamespace() && next.Name == obj.GetName() && next.GroupVersionKind().Group != kind.Group {
			return fmt.Sprintf("%s/%s was not deleted, because the Helm release %s is changing its apiVersion to %s",
				strings.ToLower(kind.Kind), next.Name, release, next.APIVersion)
		}
	}
	return ""
}

// pendingManifest returns the manifest that a release is being upgraded or rolled back to, or "" if
// there is none. An interrupted revision stays pending forever, so only the newest one counts.
func (h *helmReleases) pendingManifest(namespace, release string) string {
	var (
		newest  *state.Row
		highest int
	)
	prefix := "sh.helm.release.v1." + release + ".v"
	for _, row := range h.Secrets() {
		suffix, ok := strings.CutPrefix(row.Key.Name, prefix)
		if !ok || row.Key.Namespace != namespace {
			continue
		}
		if revision, err := strconv.Atoi(suffix); err == nil && revision > highest {
			newest, highest = row, revision
		}
	}
	if newest == nil {
		return ""
	}
	plain, err := h.Decrypt(newest)
	if err != nil {
		return ""
	}
	secret, err := object.Decode[corev1.Secret](plain)
	if err != nil || !strings.HasPrefix(secret.Labels["status"], "pending-") {
		return ""
	}
	return unpackRelease(secret.Data["release"]).Manifest
}
