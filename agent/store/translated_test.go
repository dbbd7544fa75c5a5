package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

func applyTranslatedPool(t *testing.T, s *Store) error {
	writer := Writer{Can: func(authz.Attributes) error { return nil }}
	_, err := s.Apply(t.Context(), writer, manifests(t, poolText(", provider: {type: program}, translated: true")), ApplyOptions{})
	return err
}

func TestTranslatedAddressesKeepTheirNodePorts(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	if err := applyTranslatedPool(t, s); err != nil {
		t.Fatal(err)
	}
	startRouter(t, s)
	apply(routerAt("203.0.113.7")+"\n---\n"+deploymentOnPort("web", "i", "", 80), "the router uses it")
	apply(routerAt("203.0.113.7"), "applied")
	apply(deploymentOnPort("web", "i", "", 80), "the router uses it")

	apply(serviceOnPort("name: db", "", 31234), "applied")
	row, _ := s.state().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "db"})
	db, err := object.Decode[corev1.Service](row)
	if err != nil {
		t.Fatal(err)
	}
	db.Status.Conditions = []metav1.Condition{{Type: networking.ServiceTranslated, Status: metav1.ConditionTrue}}
	put(t, s, db, row.Version)
	apply(serviceOnPort("name: db", "", 443), "the router uses it")
	apply("{apiVersion: v1, kind: Service, metadata: {name: other}, spec: {type: NodePort, ports: [{port: 80, nodePort: 31234}]}}", "already used by service default/db")
}
