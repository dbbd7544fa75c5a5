package store

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
)

func TestLabelClashWarnings(t *testing.T) {
	const pods = "{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: web}}, spec: {containers: [{name: c, image: i}]}}"
	const set = "{apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: %s}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: i}]}}}}"
	s := newStore()
	owned := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db-0", Namespace: DefaultNamespace, UID: "p", Labels: map[string]string{"app": "web"}}}
	yes := true
	owned.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindStatefulSet, Name: "db", UID: "s", Controller: &yes}}
	put(t, s, owned, 0)
	for _, c := range []struct{ text, want string }{
		{fmt.Sprintf(pods, "debug"), ""},
		{fmt.Sprintf(set, "web"), "statefulset/db; they keep separate Pods|replicaset/web will adopt pod/debug"},
		{fmt.Sprintf(pods, "late"), "pod/late matches the selector of replicaset/web"},
		{fmt.Sprintf(set, "web"), ""}, // nothing has changed
	} {
		all, err := manifest.Parse("x.yaml", []byte(c.text), "")
		if err != nil {
			t.Fatal(err)
		}
		done, err := s.Apply(t.Context(), admin, all, ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(done.Results[0].Warnings, "\n")
		for _, want := range strings.Split(c.want, "|") {
			if !strings.Contains(warnings, want) || c.want == "" && warnings != "" {
				t.Errorf("%s: warnings = %q, want %q", done.Results[0].Key, warnings, want)
			}
		}
	}
}
