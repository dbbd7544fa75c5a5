package store

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestSharedWritesWarning(t *testing.T) {
	t.Parallel()
	const (
		deployment = "---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {replicas: 2, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, " +
			"spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]}}}}\n"
		autoscaler = "---\n{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: db}, spec: {maxReplicas: 4, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: db}}}\n"
		shared     = "deployment/db: 2 replicas write to the claim data"
		autoscaled = "deployment/db: up to 4 replicas of horizontalpodautoscaler/db would write to the claim data"
	)
	with := func(old, changed string) string { return strings.Replace(dataClaim+deployment, old, changed, 1) }
	single := with("replicas: 2", "replicas: 1")
	declared := with("name: data", "name: data, annotations: {volume.skein.dev/shared: 'true'}")
	for name, tt := range map[string]struct {
		applies []string
		want    string // the only such warning of the last apply
	}{
		"together":            {[]string{dataClaim + deployment}, shared},
		"scaled up":           {[]string{single, dataClaim + deployment}, shared},
		"claim last":          {[]string{deployment, dataClaim}, shared},
		"declaration removed": {[]string{declared, dataClaim + deployment}, shared},
		"StatefulSet":         {[]string{with("kind: Deployment", "kind: StatefulSet")}, "statefulset/db: 2 replicas write"},
		"autoscaler together": {[]string{single + autoscaler}, autoscaled},
		"autoscaler last":     {[]string{single, autoscaler}, autoscaled},
		"autoscaler first":    {[]string{autoscaler, single}, autoscaled},
		"ReadWriteOncePod":    {[]string{with("ReadWriteOnce", "ReadWriteOncePod")}, "the others stay Pending"},
		"one replica":         {[]string{single}, ""},
		"declared":            {[]string{declared}, ""},
		"ReadWriteMany":       {[]string{with("ReadWriteOnce", "ReadWriteMany")}, ""},
		"read-only":           {[]string{with("mountPath: /v", "mountPath: /v, readOnly: true")}, ""},
		"own directories":     {[]string{with("mountPath: /v", "mountPath: /v, subPathExpr: $(POD)")}, ""},
	} {
		s := newStore()
		var got []string
		for _, text := range tt.applies {
			done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			got = nil
			for _, r := range done.Results {
				for _, warning := range r.Warnings {
					if strings.Contains(warning, "replica") && strings.Contains(warning, "claim data") {
						got = append(got, warning)
					}
				}
			}
		}
		if len(got) != min(1, len(tt.want)) || !strings.Contains(strings.Join(got, ""), tt.want) {
			t.Errorf("%s: got warnings %q, want %q", name, got, tt.want)
		}
	}
}

func TestClaimWithSeveralUsersStaysShared(t *testing.T) {
	t.Parallel()
	for _, users := range [][]string{{"a"}, {"a", "b"}} {
		s := newStore()
		if _, err := s.Apply(t.Context(), admin, manifests(t, dataClaim), ApplyOptions{}); err != nil {
			t.Fatal(err)
		}
		for _, name := range users {
			pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{Name: "v"}}}}
			pod.Namespace = "default"
			pod.Name = name
			pod.UID = types.UID(name)
			pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
			put(t, s, pod, 0)
		}
		_, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(dataClaim, "ReadWriteOnce", "ReadWriteOncePod", 1)), ApplyOptions{})
		if refused := err != nil && strings.Contains(err.Error(), "2 Pods use it"); refused != (len(users) > 1) || !refused && err != nil {
			t.Errorf("change to ReadWriteOncePod with the Pods %v: got %v", users, err)
		}
	}
}
