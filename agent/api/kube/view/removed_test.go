package view

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

func TestOtherVersions(t *testing.T) {
	t.Parallel()
	const (
		template = `template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: i}]}}`
		selector = `selector: {matchLabels: {app: a}}, `
		target   = `maxReplicas: 2, scaleTargetRef: {kind: Deployment, name: a}`
	)
	for _, tt := range []struct{ kind, version, sent, want string }{
		{"Deployment", "apps/v1beta1", "spec: {" + template + "}", "spec: {" + selector + template + "}"},
		{"StatefulSet", "apps/v1beta1", "spec: {" + template + "}", "spec: {updateStrategy: {type: OnDelete}, " + selector + template + "}"},
		{"PodDisruptionBudget", "policy/v1beta1", "spec: {selector: {}}", "spec: {}"},
		{
			"Ingress", "networking.k8s.io/v1beta1",
			"spec: {backend: {serviceName: a, servicePort: http}, rules: [{http: {paths: [{backend: {serviceName: b, servicePort: 80}}]}}]}",
			"spec: {defaultBackend: {service: {name: a, port: {name: http}}}, rules: [{http: {paths: [{pathType: ImplementationSpecific, backend: {service: {name: b, port: {number: 80}}}}]}}]}",
		},
		{
			"HorizontalPodAutoscaler", "autoscaling/v2beta1",
			"spec: {" + target + ", metrics: [{type: External, external: {metricName: q, targetValue: 5}}]}",
			"spec: {" + target + ", metrics: [{type: External, external: {metric: {name: q}, target: {type: Value, value: 5}}}]}",
		},
		{"Event", "events.k8s.io/v1", "note: hello, regarding: {name: a}, series: {count: 2}", "message: hello, involvedObject: {name: a}, series: {count: 2}"},
	} {
		head := ", kind: " + tt.kind + ", metadata: {name: a}, "
		r, sent := parse(t, "{apiVersion: "+tt.version+head+tt.sent+"}")
		_, want := applied(t, "{apiVersion: "+object.KindsByName[tt.kind].APIVersion+head+tt.want+"}")
		if diff := diffJSON(want, write(t, r, sent, nil)); diff != "" {
			t.Errorf("%s %s (-want +got):\n%s", tt.version, tt.kind, diff)
		}
	}
}

func packRelease(t testingT, documents string) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	check(t, json.NewEncoder(w).Encode(map[string]string{"manifest": documents}))
	check(t, w.Close())
	return base64.StdEncoding.AppendEncode(nil, packed.Bytes())
}

const oldRelease = `---
kind: "Ingress" # old
apiVersion: extensions/v1beta1
---
apiVersion: apps/v1
kind: Deployment
---
apiVersion: v1
kind: ConfigMap
data:
  example: |
    apiVersion: policy/v1beta1
    kind: PodDisruptionBudget
`

func TestRemovedVersionsAreListedWhileHelmUsesThem(t *testing.T) {
	t.Parallel()
	var rows []*state.Row
	decrypted := 0
	all := Resources(Config{
		Secrets: func() []*state.Row { return rows },
		Decrypt: func(row *state.Row) (*state.Row, error) { decrypted++; return row, nil },
	})
	listed := func() (out []string) {
		for _, r := range all {
			if r.Listed != nil && r.Listed() {
				out = append(out, r.Kind.String())
			}
		}
		return out
	}
	secret := func(name, owner string, data []byte) *state.Row {
		return rowOf(t, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "uid", Labels: map[string]string{"owner": owner}},
			Data:       map[string][]byte{"release": data},
		})
	}
	rows = []*state.Row{secret("a", "helm", packRelease(t, oldRelease)), secret("b", "helm", []byte("damaged")), secret("c", "other", packRelease(t, oldRelease))}
	if diff := cmp.Diff([]string{"extensions/v1beta1, Kind=Ingress"}, listed()); diff != "" {
		t.Errorf("listed versions (-want +got):\n%s", diff)
	}

	rows = rows[1:]
	if listed() != nil || decrypted != 2 {
		t.Errorf("without the release, listed versions = %v and decrypted Secrets = %d; want none and 2", listed(), decrypted)
	}
}

func FuzzRemovedTypes(f *testing.F) {
	f.Add(oldRelease)
	f.Fuzz(func(t *testing.T, documents string) {
		for _, found := range append(appendRemovedTypes(nil, documents), removedTypes([]byte(documents))...) {
			if !slices.Contains(manifest.RemovedVersions(found.Kind), found.APIVersion) {
				t.Errorf("%+v is not a removed version", found)
			}
		}
	})
}
