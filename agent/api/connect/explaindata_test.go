package connect_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestExplainClaimShowsReplicas(t *testing.T) {
	w := apitest.New(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: time.Now().Add(-2 * time.Hour), Bytes: 500, Files: 3}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	wantExplanation(w, "pvc", "data", "Replicas on other nodes", "n2: 120m old, 500B in 3 files")
}

func TestExplainSuggestsUndelete(t *testing.T) {
	w := apitest.New(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "p"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	deploy := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "d"}}
	deploy.Spec.Template.Spec = pod.Spec
	w.Put(pod)
	w.Put(deploy)
	const undelete = "skein volume undelete data -n default"
	if text, err := w.Explain("pod", "db"); err != nil || strings.Contains(text, "undelete") {
		t.Errorf("explain without retained data = %s, %v; want no suggestion to undelete", text, err)
	}
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, storage.AnnotationKeptUntil, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	w.Put(v)
	for _, kind := range []string{"pod", "deployment"} {
		text, err := w.Explain(kind, "db")
		text = strings.Join(strings.Fields(text), " ")
		if err != nil || !strings.Contains(text, undelete) {
			t.Errorf("explain %s = %s, %v; want a suggestion to undelete", kind, text, err)
		}
	}
}
