package storage

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// fakeFacts is a kind.Facts with fixed volumes and Pods.
type fakeFacts struct {
	kind.Facts
	volumes []*corev1.PersistentVolume
	users   []*corev1.Pod
}

func (k fakeFacts) Pods(kind.Object) []*corev1.Pod { return k.users }

func (k fakeFacts) All(name string) (out []kind.Object) {
	if name == "PersistentVolume" {
		for _, v := range k.volumes {
			out = append(out, v)
		}
	}
	return out
}

func TestExplainClaim(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: corev1.PodSpec{NodeName: "n1"}}
	const ask = "resources: {requests: {storage: 2Gi}}"
	small := volume(t, "small", "storageClassName: manual, capacity: {storage: 1Gi}")
	bound := claim(t, "data", ask+", volumeName: disk")
	bound.Status.Phase = corev1.ClaimBound
	deleting := bound.DeepCopy()
	deleting.DeletionTimestamp = &metav1.Time{Time: time.Unix(0, 0)}
	disk := volume(t, "disk", "capacity: {storage: 5Gi}, claimRef: {name: data}")
	for name, tt := range map[string]struct {
		claim *corev1.PersistentVolumeClaim
		facts fakeFacts
		want  []string
	}{
		"no Pod yet":      {claim(t, "data", ask), fakeFacts{}, []string{"has been waiting for a volume", "no Pod uses it yet"}},
		"nothing fits":    {claim(t, "data", ask+", storageClassName: manual"), fakeFacts{volumes: []*corev1.PersistentVolume{small}}, []string{"persistentvolume small has a capacity of 1Gi", "without storageClassName"}},
		"bound":           {bound, fakeFacts{volumes: []*corev1.PersistentVolume{disk}, users: []*corev1.Pod{pod}}, []string{"is bound to persistentvolume disk (5Gi)", "pod/db"}},
		"bound, not used": {bound, fakeFacts{volumes: []*corev1.PersistentVolume{disk}}, []string{"No Pod uses the claim"}},
		"being deleted":   {deleting, fakeFacts{volumes: []*corev1.PersistentVolume{disk}, users: []*corev1.Pod{pod}}, []string{"will be deleted once no Pod uses it", "pod/db"}},
	} {
		e := &kind.Explanation{Object: "persistentvolumeclaim/data", Now: time.Unix(100, 0)}
		explainClaim(e, tt.claim, tt.facts)
		text := strings.Join(strings.Fields(e.String()), " ")
		for _, want := range tt.want {
			if !strings.Contains(text, want) {
				t.Errorf("%s: missing %q in: %s", name, want, text)
			}
		}
	}
}
