package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
)

func TestServiceMayRequestAddressOutsidePools(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t)
	const waits = `is waiting for an address: 192.0.2.50 is not in any AddressPool`
	apply(serviceOnPort("name: tcp", "loadBalancerIP: 192.0.2.50,", 53), waits)
	apply(serviceOnPort("name: udp", "loadBalancerIP: 192.0.2.50,", 53), waits)
	apply(serviceOnPort("name: nodes", "", 53), "exposes 53/TCP on every node") // the waiting Services hold no port

	// A request for another Service's cluster IP does not block that Service.
	apply("{apiVersion: v1, kind: Service, metadata: {name: thief}, spec: {externalIPs: [10.96.7.7], ports: [{port: 80}]}}", "10.96.7.7 is not in any AddressPool")
	apply("{apiVersion: v1, kind: Service, metadata: {name: owner}, spec: {clusterIP: 10.96.7.7, ports: [{port: 80}]}}", "applied")

	apply(portsPool, "applied")
	apply(serviceOnPort("name: tcp, labels: {x: z}", "loadBalancerIP: 192.0.2.50,", 53), "exposes 53/TCP on 192.0.2.50")
	apply(serviceOnPort("name: late", "loadBalancerIP: 192.0.2.50,", 80), "refused: address 192.0.2.50 is already used by service default/tcp")
}

// An omitted loadBalancerIP normally keeps the address that the cluster has assigned.
func TestManifestWithdrawsRequestOutsidePools(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	apply(serviceOnPort("name: web", "loadBalancerIP: 198.51.100.7,", 80), "is waiting for an address")
	obj, _ := storedObject(t, s, state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
	svc := obj.(*corev1.Service)
	svc.Status.Conditions = []metav1.Condition{{Type: networking.ServiceReachable, Status: metav1.ConditionFalse, Reason: networking.ReasonNotInPool}}
	put(t, s, svc, object.Version(svc))
	apply(serviceOnPort("name: web", "", 80), "exposes 80/TCP on every node")
}

func TestWarningOmitsPortsOfProxy(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t)
	proxy := `{apiVersion: v1, kind: Service, metadata: {name: proxy, annotations: {` + networking.AnnotationComposePorts + `: "true"}},
		spec: {type: LoadBalancer, ports: [{name: http, port: 80}, {name: https, port: 443}, {name: admin, port: 8080}]}}`
	apply(proxy, `exposes 8080/TCP on every node to all clients, bypassing the nodes' rules for incoming traffic; use "127.0.0.1:8080:8080"`)
}

func TestHintKeepsTheProtocolOfAPort(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t)
	dns := `{apiVersion: v1, kind: Service, metadata: {name: dns, annotations: {` + networking.AnnotationComposePorts + `: "true"}},
		spec: {type: LoadBalancer, ports: [{port: 5353, protocol: UDP}]}}`
	apply(dns, `use "127.0.0.1:5353:5353/udp"`)
}

func TestWarningOmitsPortsThatFirewallCovers(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	project := &projectnetwork.ProjectNetwork{ObjectMeta: metav1.ObjectMeta{Name: composenet.ProjectName, Namespace: "default", UID: "u"}}
	project.Spec.Origin = &composenet.Origin{Node: "n1", RestrictedPorts: []composenet.Port{{Number: 5432, Protocol: "TCP"}}}
	put(t, s, project, 0)

	annotations := networking.AnnotationComposePorts + `: "true", ` + composenet.AnnotationIPv6Only + `: admin`
	db := `{apiVersion: v1, kind: Service, metadata: {name: db, annotations: {` + annotations + `}},
		spec: {type: LoadBalancer, ports: [{name: sql, port: 5432}, {name: admin, port: 8080}, {name: metrics, port: 9187}]}}`
	apply(db, "exposes 9187/TCP on every node")
}
