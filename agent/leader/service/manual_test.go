package service

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

func TestManualEndpointsAreMirrored(t *testing.T) {
	m := withPods(webPod("10.64.0.1"))
	s := service(intstr.FromInt32(8080))
	s.Spec.Selector = nil
	key := object.KeyOf(s)
	m.putService(key, s)
	manifest := &object.Endpoints{ObjectMeta: metav1.ObjectMeta{Name: s.Name, Namespace: s.Namespace, UID: "ep", Annotations: map[string]string{networking.AnnotationPodAddresses: "10.64.0.1"}}}
	if err := json.Unmarshal([]byte(`[
		{"addresses": [{"ip": "198.51.100.7"}], "notReadyAddresses": [{"ip": "198.51.100.8"}], "ports": [{"port": 5432}]},
		{"addresses": [{"ip": "198.51.100.9"}], "ports": [{"port": 5433}]}
	]`), &manifest.Subsets); err != nil {
		t.Fatal(err)
	}
	m.manual[key] = manifest
	var got []string
	for name, slice := range m.slices(key) {
		if slice.Name != name || slice.Labels[object.LabelServiceName] != s.Name || slice.Labels[discoveryv1.LabelManagedBy] == "" ||
			slice.Annotations[networking.AnnotationPodAddresses] != "10.64.0.1" || networking.UserDefined(slice) || networking.Selected(slice) {
			t.Errorf("%s: %+v", name, slice.ObjectMeta)
		}
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			text := fmt.Sprint(e.Addresses[0], ":", *slice.Ports[0].Port)
			if !*e.Conditions.Ready {
				text += " unready"
			}
			got = append(got, text)
		}
	}
	if diff := cmp.Diff([]string{"198.51.100.7:5432", "198.51.100.8:5432 unready", "198.51.100.9:5433"}, slices.Sorted(slices.Values(got))); diff != "" {
		t.Errorf("endpoints (-want +got):\n%s", diff)
	}
	s = service(intstr.FromInt32(8080))
	m.putService(key, s)
	if diff := cmp.Diff([]string{"10.64.0.1:8080"}, formatEndpoints(m.slices(key))); diff != "" {
		t.Errorf("with a selector (-want +got):\n%s", diff)
	}
}
