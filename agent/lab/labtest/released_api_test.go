//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// beforeTrimming is applied before the upgrade. Its marked lines are removed afterwards.
const beforeTrimming = `
apiVersion: v1
kind: ConfigMap
metadata: {name: trimmed}
data:
  kept: "1"
  removed: "1" # remove
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trimmed
  labels:
    kept: "1"
    removed: "1" # remove
spec:
  minReadySeconds: 1 # remove
  selector: {matchLabels: {app: trimmed}}
  template:
    metadata: {labels: {app: trimmed}}
    spec: {containers: [{name: c, image: "skein/demo:v1"}]}
`

// checkRemovedFields checks that "skein apply" removes the fields that a release applied, and keeps
// the label that "skein label" added.
func checkRemovedFields(l *lab) {
	l.Helper()
	var manifest strings.Builder
	for line := range strings.Lines(beforeTrimming) {
		if !strings.HasSuffix(line, "# remove\n") {
			manifest.WriteString(line)
		}
	}
	l.apply(manifest.String())
	var config corev1.ConfigMap
	var deployment appsv1.Deployment
	l.object(&config, "configmap", "trimmed")
	l.object(&deployment, "deployment", "trimmed")
	want := []any{map[string]string{"kept": "1"}, map[string]string{"kept": "1", "owner": "anna"}, int32(0)}
	if diff := cmp.Diff(want, []any{config.Data, deployment.Labels, deployment.Spec.MinReadySeconds}); diff != "" {
		l.Errorf("data, labels and minReadySeconds (-want +got):\n%s", diff)
	}
}

// checkKubectlWrites changes a release's Deployments as kubectl does, and checks that none of them
// gets a new revision.
func checkKubectlWrites(l *lab) {
	l.Helper()
	const deployments = "/apis/apps/v1/namespaces/default/deployments/"
	l.await(recoveryTimeout, "the Kubernetes API to accept writes", func() string {
		code, body := kubeRequest(l, "", http.MethodPatch, deployments+"web?dryRun=All", "application/merge-patch+json", "{}")
		if code != http.StatusOK {
			return body
		}
		return ""
	})
	if code, body := kubeRequest(l, "", http.MethodDelete, "/api/v1/namespaces/kube-system", "", ""); code != http.StatusForbidden {
		l.Errorf("delete kube-system: got status %d, want 403\n%s", code, body)
	}
	for _, name := range []string{"web", "plain", "alone"} {
		send := func(method, suffix, contentType, body string) string {
			code, answer := kubeRequest(l, "", method, deployments+name+suffix, contentType, body)
			if code != http.StatusOK {
				l.Fatalf("%s %s%s: got status %d, want 200\n%s", method, name, suffix, code, answer)
			}
			return answer
		}
		var live appsv1.Deployment
		if err := json.Unmarshal([]byte(send(http.MethodGet, "", "", "")), &live); err != nil {
			l.Fatal(err)
		}
		// The request has all of Kubernetes' defaults, but neither a version nor the cluster's
		// annotations.
		desired := appsv1.Deployment{TypeMeta: live.TypeMeta, Spec: live.Spec}
		desired.Name = name
		whole, err := json.Marshal(desired)
		if err != nil {
			l.Fatal(err)
		}
		send(http.MethodPatch, "?fieldManager=kubectl", "application/apply-patch+yaml", string(whole))
		send(http.MethodPut, "", "application/json", string(whole))
		send(http.MethodPatch, "/scale", "application/merge-patch+json", fmt.Sprintf(`{"spec":{"replicas":%d}}`, *live.Spec.Replicas))
		send(http.MethodPatch, "", "application/strategic-merge-patch+json", `{"metadata":{"labels":{"team":"a"}},"spec":{"revisionHistoryLimit":5}}`)
		var got appsv1.Deployment
		l.await(recoveryTimeout, "the controller to observe "+name, func() string {
			l.object(&got, "deployment", name)
			return cmp.Diff(got.Generation, got.Status.ObservedGeneration)
		})
		if revision := got.Annotations[object.AnnotationRevision]; revision != "1" || got.Labels["team"] != "a" {
			l.Errorf("%s has revision %q and labels %v, want revision 1 and the new label", name, revision, got.Labels)
		}
	}
}

// runRobot starts a Pod whose ServiceAccount has a binding, and returns the Pod's token.
func runRobot(l *lab) string {
	l.Helper()
	l.apply(controllerRights + `---
apiVersion: v1
kind: Pod
metadata: {name: robot}
spec:
  serviceAccountName: robot
  automountServiceAccountToken: true
  containers: [{name: c, image: "skein/demo:v1"}]
`)
	token := strings.TrimSpace(l.skein("exec", "robot", "--", "/bin/demo", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token"))
	if strings.Count(token, ".") != 2 {
		l.Fatalf("the Pod has the token %q, want a JWT", token)
	}
	return token
}

// checkOldAccess checks that a release's binding grants nothing until it is activated, and that a
// release's token is never accepted.
func checkOldAccess(l *lab, oldToken string) {
	l.Helper()
	const configMaps = "/api/v1/namespaces/default/configmaps"
	code, body := kubeRequest(l, "", http.MethodPost, "/api/v1/namespaces/default/serviceaccounts/robot/token", "application/json",
		`{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest"}`)
	var request authenticationv1.TokenRequest
	if err := json.Unmarshal([]byte(body), &request); err != nil || code != http.StatusCreated {
		l.Fatalf("request a token: got status %d and error %v\n%s", code, err, body)
	}
	l.apply(controllerRights)
	if got := kubeStatus(l, request.Status.Token, configMaps); got != http.StatusForbidden {
		l.Errorf("before activation: got status %d, want 403", got)
	}
	status := l.try("status")
	contains(l, "status", status.out+status.err, "skein auth activate")
	l.skein("auth", "activate", "rolebinding/robot")
	l.await(10*time.Second, "the binding to grant access", func() string {
		return cmp.Diff(http.StatusOK, kubeStatus(l, request.Status.Token, configMaps))
	})
	if got := kubeStatus(l, oldToken, configMaps); got != http.StatusUnauthorized {
		l.Errorf("the release's token: got status %d, want 401", got)
	}
}
