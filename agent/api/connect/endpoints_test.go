package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestEndpointsAreComputedOnRead(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}")
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		t.Fatal(err)
	}
	port := int32(8080)
	name := ""
	node := "n1"
	ready := true
	notReady := false
	w.Put(&discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "s", Labels: map[string]string{object.LabelServiceName: "web"}, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(svc)}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: &port, Name: &name}},
		Endpoints: []discoveryv1.Endpoint{
			{Addresses: []string{"10.64.0.4"}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}, NodeName: &node, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: "web-a"}},
			{Addresses: []string{"10.64.0.5"}, Conditions: discoveryv1.EndpointConditions{Ready: &notReady}, NodeName: &node},
		},
	})
	for _, name := range []string{"", "web"} {
		table, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "endpoints", Name: name})
		if err != nil {
			t.Fatal(err)
		}
		if rows := table.GetTable().GetRows(); len(rows) != 1 || rows[0].GetCells()[1] != "10.64.0.4:8080" {
			t.Errorf("table for %q = %v, want one row with only the ready address", name, rows)
		}
	}
	doc, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "ep", Name: "web", Format: skeinv1.Format_FORMAT_YAML})
	if err != nil || !strings.Contains(string(doc.GetDocument()), "notReadyAddresses:") || !strings.Contains(string(doc.GetDocument()), "name: web-a") {
		t.Errorf("Get() as YAML: error %v; want notReadyAddresses and web-a in:\n%s", err, doc.GetDocument())
	}
	text, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "endpoints", Name: "web"}})
	if err != nil || !strings.Contains(text.GetText(), "web-a") {
		t.Errorf("Describe(): error %v; want web-a in:\n%s", err, text.GetText())
	}
	if n := len(w.Consensus.Store().List(object.KindEndpoints, "", "")); n != 0 {
		t.Errorf("%d Endpoints are stored, want 0", n)
	}
}
