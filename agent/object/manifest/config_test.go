package manifest

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

// allConfigRefs is a Deployment that refers to ConfigMaps and Secrets in every possible way.
const allConfigRefs = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {
  selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {
    imagePullSecrets: [{name: login}],
    volumes: [
      {name: a, configMap: {name: files}}, {name: b, secret: {secretName: keys, optional: true}},
      {name: c, projected: {sources: [{configMap: {name: more}}, {secret: {name: cert}}]}}],
    initContainers: [{name: i, image: x, envFrom: [{configMapRef: {name: all}}, {secretRef: {name: token, optional: true}}]}],
    containers: [{name: c, image: x, env: [
      {name: A, valueFrom: {configMapKeyRef: {name: files, key: k}}}, {name: B, valueFrom: {secretKeyRef: {name: db, key: k}}}]}]}}}}`

func configDeployment(t *testing.T) *appsv1.Deployment {
	t.Helper()
	m, err := Parse("web.yaml", []byte(allConfigRefs), "default")
	if err != nil {
		t.Fatal(err)
	}
	return m[0].Object.(*appsv1.Deployment)
}

func sourceNames(keys []state.Key) string {
	var out []string
	for _, k := range keys {
		out = append(out, k.Kind[:1]+"/"+k.Name)
	}
	return strings.Join(out, " ")
}

func TestRevisionIncludesConfig(t *testing.T) {
	d := configDeployment(t)
	if got, want := sourceNames(object.ConfigKeys(d)), "C/all C/files C/more S/cert S/db S/keys S/token"; got != want {
		t.Errorf("ConfigKeys = %s, want %s", got, want)
	}
	hashes := map[string]string{"all": "1", "files": "1", "more": "1", "cert": "1", "db": "1"}
	desired := func() object.DesiredRevision {
		return object.DesiredRevisionOf(d, func(key state.Key) (*state.Row, bool) {
			_, ok := hashes[key.Name]
			return &state.Row{Key: key}, ok
		}, func(row *state.Row) (string, error) { return hashes[row.Key.Name], nil })
	}
	first := desired()
	if len(first.Missing) != 0 || first.Hash == object.TemplateHash(&d.Spec.Template) {
		t.Errorf("missing %s, hash %s; want none missing and a hash that differs from the template's", sourceNames(first.Missing), first.Hash)
	}
	for _, name := range []string{"all", "files", "more", "cert", "db", "keys", "token"} {
		old, existed := hashes[name]
		hashes[name] = "2"
		if desired().Hash == first.Hash {
			t.Errorf("changing %s did not change the revision hash", name)
		}

		hashes[name] = old
		if !existed {
			delete(hashes, name)
		}
	}
	delete(hashes, "db")
	if got := sourceNames(desired().Missing); got != "S/db" {
		t.Errorf("missing %q, want S/db", got)
	}
	d.Annotations = map[string]string{object.AnnotationConfig: object.ConfigLive}
	if w := desired(); w.Hash != object.TemplateHash(&d.Spec.Template) || len(w.Missing) != 0 {
		t.Errorf("live config: hash %s, missing %s; want the template's hash and none missing", w.Hash, sourceNames(w.Missing))
	}
}

func TestPodsUseRevisionConfigCopies(t *testing.T) {
	spec := &configDeployment(t).Spec.Template.Spec
	var config []object.RevisionConfig
	for _, c := range []string{"C/all", "C/files", "C/more", "S/cert", "S/db", "S/keys", "S/token"} {
		kind := map[byte]string{'C': object.KindConfigMap, 'S': object.KindSecret}[c[0]]
		config = append(config, object.RevisionConfig{Kind: kind, Name: c[2:], Copy: c[2:] + "-1"})
	}
	object.UseConfigCopies(spec, config)
	got := sourceNames(object.SourcesOf(&corev1.Pod{Spec: *spec}))
	if want := "C/files-1 S/keys-1 C/more-1 S/cert-1 C/all-1 S/token-1 S/db-1 S/login"; got != want {
		t.Errorf("SourcesOf = %s, want %s", got, want)
	}
}

func TestCopyNameLongSource(t *testing.T) {
	for _, name := range []string{"app", strings.Repeat("a", 253), strings.Repeat("a", 241) + ".b" + strings.Repeat("c", 10)} {
		if got := object.CopyName(name, "web-1"); len(got) > 253 || strings.Contains(got, ".-") || got == object.CopyName(name, "web-2") {
			t.Errorf("CopyName(%.20s…) = %s (%d characters), want a valid name that is unique to the revision", name, got, len(got))
		}
	}
}

func TestContentHashIgnoresMetadata(t *testing.T) {
	hash := func(obj object.Object) string {
		t.Helper()
		if s, ok := obj.(*corev1.Secret); ok {
			var err error
			if obj, err = object.SealSecret(s, nil, objecttest.Sealer{}); err != nil {
				t.Fatal(err)
			}
		}
		got, err := object.ContentHash(objecttest.Sealer{})(objecttest.Row(t, obj, 1))
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	meta := func(name, uid string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: name, Namespace: "default", UID: "u", Labels: map[string]string{"l": uid}}
	}
	value := map[string][]byte{"k": []byte(objecttest.SecretValue)}
	base := hash(&corev1.Secret{ObjectMeta: meta("db", "1"), Data: value})
	if again := hash(&corev1.Secret{ObjectMeta: meta("db", "2"), Data: value}); again != base {
		t.Errorf("equal Secrets have different hashes: %s and %s", base, again)
	}
	if other := hash(&corev1.Secret{ObjectMeta: meta("web", "1"), Data: value}); other == base {
		t.Error("hashes reveal that two Secrets have the same content")
	}
	first := hash(&corev1.ConfigMap{ObjectMeta: meta("a", "1"), Data: map[string]string{"k": "v"}})
	if got := hash(&corev1.ConfigMap{ObjectMeta: meta("a", "2"), BinaryData: map[string][]byte{"k": []byte("v")}}); got == first {
		t.Error("text and binary data have the same hash")
	}
	if _, err := object.ContentHash(objecttest.Sealer{Other: true})(objecttest.SecretRow(t)); err == nil || strings.Contains(err.Error(), objecttest.SecretValue) {
		t.Errorf("undecryptable Secret: got %v, want an error without the value", err)
	}
}
