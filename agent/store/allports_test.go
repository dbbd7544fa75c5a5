package store

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

func TestHeadlessComposeServiceIsConverted(t *testing.T) {
	t.Parallel()
	const (
		head     = "{apiVersion: v1, kind: Service, metadata: {name: web, labels: {app.kubernetes.io/part-of: default}"
		headless = head + "}, spec: {clusterIP: None, selector: {app: web}}}"
		allPorts = head + ", annotations: {skein.dev/all-ports: 'true'}}, spec: {selector: {app: web}}}"
	)
	s := newStore()
	apply := func(text string) *corev1.Service {
		t.Helper()
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return done.Objects[0].(*corev1.Service)
	}
	apply(headless)
	addr := apply(allPorts).Spec.ClusterIP
	if !strings.HasPrefix(addr, "10.96.") {
		t.Fatalf("clusterIP = %q after the conversion, want an address in the Service range", addr)
	}
	for _, text := range []string{headless, headless, allPorts} { // an old snapshot has the headless form
		if got := apply(text); got.Spec.ClusterIP != addr || !networking.AllPorts(got) {
			t.Errorf("clusterIP = %q, annotations = %v; want %s with all ports", got.Spec.ClusterIP, got.Annotations, addr)
		}
	}
}

func TestComposeServicesSwapPorts(t *testing.T) {
	t.Parallel()
	s := newStore()
	apply := func(ports ...int) error {
		var texts []string
		for i, port := range ports {
			name := fmt.Sprintf("name: s%d, annotations: {compose.skein.dev/ports: 'true'}", i)
			texts = append(texts, strings.NewReplacer("name: web", name, "port: 80", fmt.Sprint("port: ", port)).Replace(balancedWeb))
		}
		_, err := s.Apply(t.Context(), admin, manifests(t, strings.Join(texts, "\n---\n")), ApplyOptions{})
		return err
	}
	for _, ports := range [][]int{{81, 82}, {82, 81}} {
		if err := apply(ports...); err != nil {
			t.Fatalf("apply %v: %v", ports, err)
		}
	}
	for _, ports := range [][]int{{81}, {81, 81}, {82, 82}} {
		if apply(ports...) == nil {
			t.Errorf("apply %v gave one port to two Services", ports)
		}
	}
}
