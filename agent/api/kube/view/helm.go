package view

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// Limits on an unpacked Helm release. A larger one is ignored.
const (
	maxRelease       = 32 << 20 // bytes
	maxReleaseValues = 500_000
)

// helmReleases finds the removed API versions that stored Helm releases use. It reads each version
// of a release's Secret once, and only when discovery is requested.
type helmReleases struct {
	Config

	mu   sync.Mutex
	read map[rowVersion][]metav1.TypeMeta
}

type rowVersion struct {
	key     state.Key
	version uint64
}

// use reports whether any release has an object of the given type.
func (h *helmReleases) use(t metav1.TypeMeta) bool {
	if h.Secrets == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	used := false
	label := object.LabelIndex("owner", "helm")
	current := make(map[rowVersion][]metav1.TypeMeta, len(h.read))
	for _, row := range h.Secrets() {
		if !slices.Contains(row.Index, label) {
			continue
		}
		id := rowVersion{row.Key, row.Version}
		types, known := h.read[id]
		if !known {
			plain, err := h.Decrypt(row)
			if err != nil {
				continue // the key may not have reached this node yet
			}
			if secret, err := object.Decode[corev1.Secret](plain); err == nil {
				types = removedTypes(secret.Data["release"])
			}
		}
		current[id] = types
		used = used || slices.Contains(types, t)
	}
	h.read = current
	return used
}

// A helmRelease holds the manifests of one revision of a release.
type helmRelease struct {
	Manifest string
	Hooks    []struct{ Manifest string }
}

// unpackRelease decodes a release, which Helm stores as JSON that is compressed and then encoded in
// base64. It returns an empty release if data is damaged.
func unpackRelease(data []byte) (release helmRelease) {
	unpacked, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(data)))
	if err != nil {
		return helmRelease{}
	}
	text, err := io.ReadAll(io.LimitReader(unpacked, maxRelease))
	if err != nil || inputsize.JSON(text).Values > maxReleaseValues || json.Unmarshal(text, &release) != nil {
		return helmRelease{}
	}
	return release
}

// removedTypes returns the types in a release whose API version was removed.
func removedTypes(data []byte) []metav1.TypeMeta {
	release := unpackRelease(data)
	out := appendRemovedTypes(nil, release.Manifest)
	for _, hook := range release.Hooks {
		out = appendRemovedTypes(out, hook.Manifest)
	}
	return out
}

// appendRemovedTypes scans YAML documents for their top-level apiVersion and kind. Parsing them
// would take seconds for a chart with large CustomResourceDefinitions.
func appendRemovedTypes(out []metav1.TypeMeta, documents string) []metav1.TypeMeta {
	var t metav1.TypeMeta
	for line := range strings.Lines(documents) {
		key, value, _ := strings.Cut(line, ":")
		value, _, _ = strings.Cut(value, "#")
		value = strings.Trim(value, " \t\r\n\"'")
		switch {
		case strings.HasPrefix(line, "---"):
			t = metav1.TypeMeta{}
		case key == "apiVersion":
			t.APIVersion = strings.Clone(value)
		case key == "kind":
			t.Kind = strings.Clone(value)
		default:
			continue
		}
		if slices.Contains(manifest.RemovedVersions(t.Kind), t.APIVersion) && !slices.Contains(out, t) {
			out = append(out, t)
		}
	}
	return out
}
