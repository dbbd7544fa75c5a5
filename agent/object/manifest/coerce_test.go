package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

// The expected values were checked against "kubectl label --local -o json" with kubectl 1.34.
func TestCoercionMatchesKubectl(t *testing.T) {
	t.Parallel()
	pod := func(fields string) string {
		return "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c, image: i, " + fields + "}]}"
	}
	const class = `{"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "a"}, `
	equivalents := map[string]string{
		pod("stdin: !!bool yes"):                                 pod("stdin: true"),
		pod("ports: [{containerPort: 8e3}]"):                     pod("ports: [{containerPort: 8000}]"),
		pod("ports: [{containerPort: 80.0}]"):                    pod("ports: [{containerPort: 80}]"),
		pod("readinessProbe: {tcpSocket: {port: 1.5e+03}}"):      pod("readinessProbe: {tcpSocket: {port: 1500}}"),
		pod("resources: {requests: {memory: 1_000_000}}"):        pod("resources: {requests: {memory: 1000000}}"),
		pod("securityContext: {runAsUser: 1.00065e+09}"):         pod("securityContext: {runAsUser: 1000650000}"),
		pod("args: [a], args: [b]"):                              pod("args: [b]"),
		pod("args: [a], args: null"):                             pod(""),
		pod("resources: {limits: {cpu: 1}}, resources: {}"):      pod(""),
		class + `"value": 1e+06}`:                                class + `"value": 1000000}`,
		class + `"value": 1, "value": 2}`:                        class + `"value": 2}`,
		"# YAML\n" + class + "value: 1e+06, globalDefault: off}": class + `"value": 1000000}`,
	}
	for word, b := range map[string]string{"y Y yes Yes YES on On ON": "true", "n N no No NO off Off OFF": "false"} {
		for w := range strings.FieldsSeq(word) {
			equivalents[pod("securityContext: {runAsNonRoot: "+w+"}")] = pod("securityContext: {runAsNonRoot: " + b + "}")
		}
	}
	for text, same := range equivalents {
		got, err := Parse("t.yaml", []byte(text), "")
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		want, err := Parse("t.yaml", []byte(same), "")
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want[0].Object, got[0].Object); diff != "" {
			t.Errorf("%s (-want +got):\n%s", text, diff)
		}
	}
	for _, fields := range []string{
		`stdin: "yes"`, "stdin: !!str yes", "stdin: yEs", "ports: [{containerPort: 80.5}]", "ports: [{containerPort: 1e10}]",
		"ports: [{containerPort: .inf}]", "securityContext: {runAsUser: 1e19}", "env: [{name: A, value: 1e+06}]",
	} {
		if _, err := Parse("t.yaml", []byte(pod(fields)), ""); err == nil {
			t.Errorf("%s is accepted, but Kubernetes rejects it", fields)
		}
	}
}

func TestUnquotedYesInStringField(t *testing.T) {
	t.Parallel()
	got, err := Parse("t.yaml", []byte("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {on: yes, n: off}}"), "")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"on": "yes", "n": "off"}, got[0].Object.(*corev1.ConfigMap).Data); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRepeatedKeysAreReported(t *testing.T) {
	t.Parallel()
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringData:\n  k: one\n  k: two\n"
	got, err := Parse("t.yaml", []byte(secret), "")
	if err != nil {
		t.Fatal(err)
	}
	want := []string{`t.yaml:6: secret "a": stringData.k: is specified twice; the value on line 5 is ignored`}
	if diff := cmp.Diff(want, Warnings(got)); diff != "" {
		t.Errorf("warnings (-want +got):\n%s", diff)
	}
	for name, text := range map[string]string{
		"objects": secret + "apiVersion: v1\nkind: Namespace\nmetadata: {name: b}\n",
		"Lists":   "apiVersion: v1\nkind: List\nitems: []\nitems: [{apiVersion: v1, kind: Namespace, metadata: {name: b}}]\n",
	} {
		if _, err := Parse("t.yaml", []byte(text), ""); err == nil || !strings.Contains(err.Error(), "is specified twice") {
			t.Errorf("two %s without a separator: got %v, want an error about the repeated key", name, err)
		}
	}
}
