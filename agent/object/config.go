package object

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// DesiredRevision identifies the revision that a Deployment's spec calls for.
type DesiredRevision struct {
	// Hash identifies the revision. If the template references no ConfigMap or Secret, it equals
	// the template hash.
	Hash   string
	Config []RevisionConfig // ConfigMaps and Secrets that the template references; Copy is unset
	// Missing lists the ConfigMaps and Secrets that are unreadable, or required but absent. The
	// revision cannot be created until this list is empty.
	Missing []state.Key
}

// DesiredRevisionOf computes a Deployment's desired revision from its template and the ConfigMaps
// and Secrets that the template references. get looks up rows, and hash hashes their content; see
// [ContentHash].
func DesiredRevisionOf(d *appsv1.Deployment, get func(state.Key) (*state.Row, bool), hash func(*state.Row) (string, error)) DesiredRevision {
	var w DesiredRevision
	for _, key := range ConfigKeys(d) {
		c := RevisionConfig{Kind: key.Kind, Name: key.Name}
		row, exists := get(key)
		var err error
		if exists {
			c.Hash, err = hash(row)
		}
		if err != nil || !exists && requiresConfig(&d.Spec.Template.Spec, key) {
			w.Missing = append(w.Missing, key)
		}
		w.Config = append(w.Config, c)
	}
	w.Hash = RevisionHash(TemplateHash(&d.Spec.Template), w.Config)
	return w
}

// SameContent reports whether Pods see the same data in both versions of an object. It is always
// true for kinds other than ConfigMap and Secret. old is nil for a new object.
func SameContent(old, next Object) bool {
	switch next := next.(type) {
	case *corev1.ConfigMap:
		old, ok := old.(*corev1.ConfigMap)
		return ok && maps.Equal(old.Data, next.Data) && maps.EqualFunc(old.BinaryData, next.BinaryData, bytes.Equal)
	case *corev1.Secret:
		old, ok := old.(*corev1.Secret)
		return ok && maps.EqualFunc(old.Data, next.Data, bytes.Equal)
	}
	return true
}

// ConfigKeys returns the sorted keys of the ConfigMaps and Secrets whose changes create a new
// revision of the Deployment. Image pull secrets are not included.
func ConfigKeys(d *appsv1.Deployment) []state.Key {
	if d.Annotations[AnnotationConfig] == ConfigLive {
		return nil
	}
	var keys []state.Key
	podspec.EachConfig(&d.Spec.Template.Spec, func(kind string, name *string, _ *bool) {
		if *name != "" {
			keys = append(keys, state.Key{Kind: kind, Namespace: d.Namespace, Name: *name})
		}
	})
	slices.SortFunc(keys, state.Key.Compare)
	return slices.Compact(keys)
}

func requiresConfig(spec *corev1.PodSpec, key state.Key) bool {
	required := false
	podspec.EachConfig(spec, func(kind string, name *string, optional *bool) {
		required = required || kind == key.Kind && *name == key.Name && (optional == nil || !*optional)
	})
	return required
}

// RevisionHash combines a template hash with the hashes of the ConfigMaps and Secrets that the
// template references.
func RevisionHash(template string, config []RevisionConfig) string {
	if len(config) == 0 {
		return template
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(template)) // never fails
	for _, c := range config {
		_, _ = fmt.Fprintf(h, "\x00%s\x00%s\x00%s", c.Kind, c.Name, c.Hash)
	}
	return encodeSuffix(h.Sum64(), 10)
}

// ContentHash returns a function that hashes the content of a ConfigMap or Secret. The hashes are
// visible to every user, so a Secret's hash is keyed with the voters' sealing key. Otherwise it
// could be used to test password guesses.
func ContentHash(sealer Sealer) func(*state.Row) (string, error) {
	return func(row *state.Row) (string, error) {
		if row.Key.Kind == KindConfigMap {
			c, err := Decode[corev1.ConfigMap](row)
			if err != nil {
				return "", err
			}
			body, err := json.Marshal([]any{c.Data, c.BinaryData})
			if err != nil {
				return "", fmt.Errorf("encode %s: %w", row.Key, err)
			}
			sum := sha256.Sum256(body)
			return encodeSuffix(binary.BigEndian.Uint64(sum[:]), 10), nil
		}
		if sealer == nil {
			return "", fmt.Errorf("decrypt %s: this node does not have the sealing key", row.Key)
		}
		s, err := OpenSecret(row, sealer)
		if err != nil {
			return "", err
		}
		body, err := json.Marshal([]any{s.Type, s.Data})
		if err != nil {
			return "", fmt.Errorf("encode %s: %w", row.Key, err)
		}
		sum, err := sealer.Mark(body, sealPurpose(s.Namespace, s.Name, ""))
		if err != nil {
			return "", fmt.Errorf("hash the content of %s: %w", row.Key, err)
		}
		return encodeSuffix(binary.BigEndian.Uint64(sum), 10), nil
	}
}

// CopyConfig returns an immutable copy of a ConfigMap or Secret for use by a Revision.
func CopyConfig(row *state.Row, meta metav1.ObjectMeta, sealer Sealer) (Object, error) {
	immutable := true
	if row.Key.Kind == KindConfigMap {
		from, err := Decode[corev1.ConfigMap](row)
		if err != nil {
			return nil, err
		}
		return &corev1.ConfigMap{ObjectMeta: meta, Data: from.Data, BinaryData: from.BinaryData, Immutable: &immutable}, nil
	}
	from, err := OpenSecret(row, sealer)
	if err != nil {
		return nil, err
	}
	if account, ok := from.Annotations[corev1.ServiceAccountNameKey]; ok {
		meta.Annotations = maps.Clone(meta.Annotations)
		metav1.SetMetaDataAnnotation(&meta, corev1.ServiceAccountNameKey, account)
	}
	return SealSecret(&corev1.Secret{ObjectMeta: meta, Type: from.Type, Data: from.Data, Immutable: &immutable}, nil, sealer)
}

// CopyName returns the name of a Revision's copy of a ConfigMap or Secret.
func CopyName(name, revision string) string {
	const hashLen, maxLen = 10, 253
	h := fnv.New64a()
	_, _ = h.Write([]byte(revision)) // never fails
	return strings.TrimRight(name[:min(len(name), maxLen-1-hashLen)], "-.") + "-" + encodeSuffix(h.Sum64(), hashLen)
}

// OriginalName is the inverse of CopyName. It returns name unchanged if it is not the name of one
// of the Revision's copies.
func OriginalName(name, revision string) string {
	i := strings.LastIndexByte(name, '-')
	if i <= 0 || revision == "" {
		return name
	}
	for range 3 { // a "+" is appended for each name collision
		if CopyName(name[:i], revision) == name {
			return name[:i]
		}
		revision += "+"
	}
	return name
}

// CopyOf returns the UID of the Revision that owns a copied ConfigMap or Secret, or "" if a user
// created the object.
func CopyOf(row *state.Row) string {
	if !slices.Contains(row.Index, LabelIndex(LabelCopy, "true")) {
		return "" // clients may give a ConfigMap or Secret a controller too
	}
	for _, s := range row.Index {
		if uid, ok := strings.CutPrefix(s, kind.IndexOwner); ok {
			return uid
		}
	}
	return ""
}

// UseConfigCopies rewrites the ConfigMap and Secret references in spec to point to a Revision's
// copies.
func UseConfigCopies(spec *corev1.PodSpec, config []RevisionConfig) {
	podspec.EachConfig(spec, func(kind string, name *string, _ *bool) {
		for _, c := range config {
			if c.Kind == kind && c.Name == *name {
				*name = cmp.Or(c.Copy, c.Name)
				return
			}
		}
	})
}

// SourcesOf lists the ConfigMaps and Secrets that a Pod references in its volumes, environment and
// image pull secrets, including those of its successor. The Pod's node may read only these.
func SourcesOf(pod *corev1.Pod) []state.Key {
	var out []state.Key
	add := func(kind, name string) {
		key := state.Key{Kind: kind, Namespace: pod.Namespace, Name: name}
		if name != "" && !slices.Contains(out, key) {
			out = append(out, key)
		}
	}
	podspec.EachConfig(&pod.Spec, func(kind string, name *string, _ *bool) { add(kind, *name) })
	for _, ref := range pod.Spec.ImagePullSecrets {
		add(KindSecret, ref.Name)
	}
	if next := core.NextImagesOf(pod); next != nil {
		for _, ref := range next.Secrets {
			add(KindSecret, ref.Name)
		}
	}
	return out
}
