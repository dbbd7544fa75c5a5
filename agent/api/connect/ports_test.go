package connect_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const portsManifest = `apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: TARGET}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "skein/demo:v1", ports: [{name: http, containerPort: 8080}]}]}
`

func TestApplyWarnsAboutStoredBackendOfIngress(t *testing.T) {
	t.Parallel()
	const site = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: site}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}"
	for target, want := range map[string]bool{"8080": false, "8000": true} {
		w := apitest.Start(t)
		w.MustApply(strings.Replace(portsManifest, "TARGET", target, 1))
		out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(site)})
		if err != nil || strings.Contains(strings.Join(out.GetWarnings(), "\n"), "service/web: port 80 targets") != want {
			t.Errorf("target port %s: got warnings %q, %v; want one about the Service: %t", target, out.GetWarnings(), err, want)
		}
	}
}

func TestApplyWarnsAboutUnknownTargetPort(t *testing.T) {
	t.Parallel()
	for target, problem := range map[string]string{
		"8080": "", "http": "", "8000": "port 80 targets port 8000, which none of the selected Pods declares: they have 8080",
		"web": "port 80 targets port web, which none of the selected Pods declares: they have http",
	} {
		w := apitest.Start(t)
		out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(strings.Replace(portsManifest, "TARGET", target, 1))})
		if err != nil {
			t.Fatal(err)
		}
		if warned := slices.Contains(out.GetWarnings(), "service/web: "+problem); warned != (problem != "") || problem == "" && len(out.GetWarnings()) > 0 {
			t.Errorf("target port %s: got warnings %q, want %q", target, out.GetWarnings(), problem)
		}
		text, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "service", Name: "web"}})
		if err != nil || strings.Contains(text.GetText(), "Warnings:") != (problem != "") || !strings.Contains(text.GetText(), problem) {
			t.Errorf("target port %s: got error %v; want the description to warn only about an unknown port:\n%s", target, err, text.GetText())
		}
	}
}

func TestApplyWarnsWhenDeploymentRemovesPort(t *testing.T) {
	w := apitest.New(t)
	good := strings.Replace(portsManifest, "TARGET", "http", 1)
	w.MustApply(good)
	_, deployment, _ := strings.Cut(good, "---\n")
	out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(strings.Replace(deployment, "name: http, ", "", 1))})
	if err != nil || len(out.GetWarnings()) != 1 || !strings.Contains(out.GetWarnings()[0], "service/web: port 80 targets port http") {
		t.Errorf("Apply(): got error %v and warnings %q; want one warning about the Service's port", err, out.GetWarnings())
	}
}

func TestExplainServiceWithoutPods(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(strings.Replace(portsManifest, "TARGET", "8000", 1))
	wantExplanation(w, "service", "web", "selects 0 Pods", "no Pod matches its selector")
}

func TestExplainServiceShowsNetworkPolicies(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(strings.Replace(portsManifest, "TARGET", "8080", 1) + `---
apiVersion: v1
kind: Pod
metadata: {name: web-1, labels: {app: web}}
spec: {containers: [{name: web, image: "skein/demo:v1"}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Ingress]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: others}
spec: {podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress]}
`)
	wantExplanation(w, "service", "web", "none, because of", "networkpolicy/closed")
	if text, _ := w.Explain("service", "web"); strings.Contains(text, "others") {
		t.Errorf("the explanation mentions a policy for other Pods:\n%s", text)
	}
}
