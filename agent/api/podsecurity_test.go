package api_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	shopPods = "/api/v1/namespaces/shop/pods"
	podWith  = "{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: shop}, spec: {containers: [{name: c, image: 'i:1'}], %s}}"
)

func labeledShop(label string) string {
	return "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {pod-security.kubernetes.io/" + label + "}}}"
}

func TestPodSecurityIsEnforcedOnBothAPIs(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	w.MustApply(labeledShop("enforce: restricted"))
	const want = "violates PodSecurity"
	pod := fmt.Sprintf(podWith, "p", "")
	w.Kube(u.token).Do("POST", shopPods, pod).Want(403, want, "runAsNonRoot != true")
	w.Kube("").Do("POST", shopPods, pod).Want(403, want)
	// The user's copy of the namespace has no label, and is not applied.
	for _, manifest := range []string{pod, "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---\n" + pod} {
		if err := u.apply(manifest); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("apply %s = %v, want %q", manifest, err, want)
		}
	}
}

func TestNamespaceUserCannotChangePodSecurity(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	w.MustApply(bind("shop", "ClusterRole", "cluster-admin", "skein:token:"+u.id) + "\n---\n" + labeledShop("enforce: baseline"))
	user := w.Kube(u.token)
	for _, label := range []string{`enforce": null`, `enforce": "privileged"`, `enforce": "restricted"`, `enforce-version": "v1.0"`, `audit": "baseline"`} {
		user.Do("PATCH", "/api/v1/namespaces/shop", `{"metadata": {"labels": {"pod-security.kubernetes.io/`+label+`}}}`).Want(403, "podpolicies")
	}
	user.Do("PATCH", "/api/v1/namespaces/shop", `{"metadata": {"annotations": {"skein.dev/pod-security": null}, "labels": {"team": "a"}}}`)
	user.Do("POST", shopPods, fmt.Sprintf(podWith, "p", "hostNetwork: true")).Want(403, "violates PodSecurity")
}

func TestNamespaceUserCannotUseHostNetwork(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	user := w.Kube(u.token)
	const want = "host network"
	user.Do("POST", shopPods, fmt.Sprintf(podWith, "p", "hostNetwork: true")).Want(403, want)
	host := fmt.Sprintf(deploymentWith, "name: web, namespace: shop", "hostNetwork: true")
	if err := u.apply(host); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("apply = %v, want %q", err, want)
	}
	user.Do("POST", shopDeployments, fmt.Sprintf(deploymentWith, "name: plain", "")).Want(201)
	user.Do("PATCH", shopDeployments+"/plain", `{"spec": {"template": {"spec": {"hostNetwork": true}}}}`).Want(403, want)

	w.MustApply(host)
	user.Do("PATCH", shopDeployments+"/web", `{"spec": {"template": {"metadata": {"labels": {"v": "2"}}}}}`).Want(200)
	w.MustApply(labeledShop("enforce: privileged"))
	user.Do("POST", shopPods, fmt.Sprintf(podWith, "p", "hostNetwork: true, hostPID: true")).Want(201)
}

func TestPodSecurityViolationsAreAudited(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	u := newShopUser(w, "edit")
	w.MustApply(labeledShop("audit: restricted"))
	w.Kube(u.token).Do("POST", shopPods, fmt.Sprintf(podWith, "p", "")).Want(201)
	if err := u.apply(fmt.Sprintf(deploymentWith, "name: web", "") + "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}"); err != nil {
		t.Fatal(err)
	}
	log, err := w.Root.AuditLog(t.Context(), &skeinv1.AuditLogRequest{User: u.id})
	if err != nil || len(log.GetEntries()) != 3 {
		t.Fatalf("AuditLog() = %v, %v; want three entries", log, err)
	}
	for _, entry := range log.GetEntries() {
		if strings.Contains(entry, "would violate PodSecurity") == strings.Contains(entry, "configmaps") {
			t.Errorf("got %s, want violations for the Pod and the Deployment only", entry)
		}
	}
}

func TestExplainShowsRefusedPods(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(fmt.Sprintf(deploymentWith, "name: web", ""))
	web, _ := w.Backend.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	for age, want := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
		w.Put(&corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{Name: "web.1", Namespace: "default", UID: "e"},
			InvolvedObject: corev1.ObjectReference{Kind: object.KindDeployment, Namespace: "default", Name: "web", UID: types.UID(web.UID)},
			Reason:         "FailedCreate", Message: "violates PodSecurity", LastTimestamp: metav1.NewTime(w.Backend.Cfg.Now().Add(-age)),
		})
		text, err := w.Explain("deploy", "web")
		if err != nil || strings.Contains(text, "violates PodSecurity") != want || strings.Contains(text, "No problems found") == want {
			t.Errorf("explain after %v: error %v; want the refusal only while it is current:\n%s", age, err, text)
		}
	}
}
