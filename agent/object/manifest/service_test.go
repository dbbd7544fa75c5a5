package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

func serviceRows(t *testing.T) []*state.Row {
	t.Helper()
	var rows []*state.Row
	for _, text := range []string{
		objecttest.Service, objecttest.PlainService,
		"{apiVersion: v1, kind: Service, metadata: {name: peers}, spec: {clusterIP: None, selector: {app: db, tier: back}}}",
		"{apiVersion: v1, kind: Service, metadata: {name: away}, spec: {type: ExternalName, externalName: db.example.com}}",
	} {
		rows = append(rows, stored(t, text))
	}
	return rows
}

func TestServiceDefaults(t *testing.T) {
	tests := map[string]struct{ spec, want string }{
		"plain": {
			"ports: [{port: 80}]",
			"ClusterIP address [] IPv4 SingleStack affinity None 0 internal Cluster external  ports [80/TCP->80:0]",
		},
		"explicit clusterIP": {
			"clusterIP: 10.96.0.9, ports: [{port: 80, targetPort: web, protocol: UDP}]",
			"ClusterIP address 10.96.0.9[10.96.0.9] IPv4 SingleStack affinity None 0 internal Cluster external  ports [80/UDP->web:0]",
		},
		"explicit clusterIPs": {
			"clusterIPs: [10.96.0.9], ports: [{port: 80, targetPort: 0}]",
			"ClusterIP address 10.96.0.9[10.96.0.9] IPv4 SingleStack affinity None 0 internal Cluster external  ports [80/TCP->80:0]",
		},
		"headless": {
			"clusterIP: None", "ClusterIP address None[None] IPv4 SingleStack affinity None 0 internal Cluster external  ports []",
		},
		"a node port": {
			"type: NodePort, sessionAffinity: ClientIP, ports: [{port: 80, nodePort: 30001}]",
			"NodePort address [] IPv4 SingleStack affinity ClientIP 10800 internal Cluster external Cluster ports [80/TCP->80:30001]",
		},
		"external name": {
			"type: ExternalName, externalName: x.example.com, ports: [{port: 80}]",
			"ExternalName address []  - affinity None 0 internal - external  ports [80/TCP->80:0]",
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m := parseOne(t, "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {"+tt.spec+"}}")
			if diff := cmp.Diff(tt.want, serviceLine(m.Object.(*corev1.Service))); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			before := objecttest.Row(t, created(t, m), 1)
			object.Default(m.Object)
			if diff := cmp.Diff(string(before.Body), string(objecttest.Row(t, created(t, m), 1).Body)); diff != "" {
				t.Errorf("defaulting a second time changed the Service (-once +twice):\n%s", diff)
			}
		})
	}
}

func created(t *testing.T, m *Manifest) object.Object {
	t.Helper()
	obj, err := m.Create("u", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	return obj
}

// serviceLine summarizes a Service in one line.
func serviceLine(svc *corev1.Service) string {
	s := &svc.Spec
	var families, ports []string
	for _, f := range s.IPFamilies {
		families = append(families, string(f))
	}
	for _, p := range s.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s->%s:%d", p.Port, p.Protocol, p.TargetPort.String(), p.NodePort))
	}
	stack := "-"
	internal := "-"
	var affinityTimeout int32
	if s.IPFamilyPolicy != nil {
		stack = string(*s.IPFamilyPolicy)
	}
	if s.InternalTrafficPolicy != nil {
		internal = string(*s.InternalTrafficPolicy)
	}
	if s.SessionAffinityConfig != nil {
		affinityTimeout = *s.SessionAffinityConfig.ClientIP.TimeoutSeconds
	}
	return fmt.Sprintf("%s address %s%v %s %s affinity %s %d internal %s external %s ports %v",
		s.Type, s.ClusterIP, s.ClusterIPs, strings.Join(families, ","), stack, s.SessionAffinity, affinityTimeout, internal, s.ExternalTrafficPolicy, ports)
}

func TestServiceErrors(t *testing.T) {
	checkErrors(t, "service_errors.txt", objecttest.Service, []mutation{
		{"name: front", "name: front.end"},
		{"name: front", "name: 1front"},
		{"type: NodePort", "type: LoadBalancer\n  loadBalancerSourceRanges: [somewhere, 'fd00::/8']"},
		{"type: NodePort", "type: NodePort\n  loadBalancerSourceRanges: [192.0.2.0/24]"},
		{"type: NodePort", "type: LoadBalancer\n  loadBalancerClass: a b"},
		{"type: NodePort", "type: Public"},
		{"type: NodePort\n", "type: ClusterIP\n"},
		{"type: NodePort\n  clusterIP: 10.96.7.7", "type: ExternalName"},
		{"type: NodePort", "type: NodePort\n  externalName: x"},
		{"10.96.7.7", "None"},
		{"10.96.7.7", "fd00::1"},
		{"10.96.7.7", "10.96.7.7\n  clusterIPs: [10.96.7.8]"},
		{"10.96.7.7", "10.96.7.7\n  clusterIPs: [10.96.7.7, 10.96.7.8]"},
		{"10.96.7.7", "10.96.7.7\n  ipFamilies: [IPv6]"},
		{"10.96.7.7", "10.96.7.7\n  ipFamilies: [IPv4, IPv4]"},
		{"10.96.7.7", "10.96.7.7\n  externalIPs: [here]"},
		{"10.96.7.7", "10.96.7.7\n  ipFamilyPolicy: RequireDualStack"},
		{"app: web", "'no good': web"},
		{"sessionAffinity: ClientIP", "sessionAffinity: Cookie"},
		{"sessionAffinity: ClientIP", "sessionAffinityConfig: {clientIP: {timeoutSeconds: 10800}}"},
		{"sessionAffinity: ClientIP", "internalTrafficPolicy: Near"},
		{"externalTrafficPolicy: Local", "externalTrafficPolicy: Near"},
		{"name: https\n", "name: http\n"},
		{"name: https\n    port: 443", "port: 443"},
		{"name: https\n", "name: HTTPS\n"},
		{"port: 443\n    targetPort: 8443", "port: 443\n    targetPort: 84430"},
		{"port: 443", "port: 443000"},
		{"port: 443", "port: 80"},
		{"port: 443", "port: 443\n    protocol: SCTP"},
		{"targetPort: http", "targetPort: http_port"},
		{"nodePort: 30080", "nodePort: 8080"},
		{"targetPort: 8443", "nodePort: 30080"},
		{"appProtocol: http", "appProtocol: 'h t'"},
		{objecttest.Service[strings.Index(objecttest.Service, "  ports:"):], ""},
		{"8080:http", "http"},
		{"8080:http", "80800:http"},
		{"8080:http", "8443:http"},
		{"8080:http", "8080:dns"},
		{"8080:http", "8080:9090"},
		{"skein.dev/publish", "skein.dev/publis"},
	})
}

func TestPublished(t *testing.T) {
	ports := []corev1.ServicePort{
		{Name: "dns", Port: 53, Protocol: corev1.ProtocolUDP}, {Name: "http", Port: 80, Protocol: corev1.ProtocolTCP}, {Name: "tls", Port: 443, Protocol: corev1.ProtocolTCP},
	}
	for text, want := range map[string]string{
		"": "[]", "8080": "[8080:http]", "8080:tls, 9090:80": "[8080:tls 9090:http]", "8080:443": "[8080:tls]", "1:80,65535:80": "[1:http 65535:http]",
		"0:80": `"0" is not a valid port`, "80,80": "duplicate port 80", "8080:": "the Service has no TCP port ", "8080:53": "the Service has no TCP port 53",
	} {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{object.AnnotationPublish: text}}, Spec: corev1.ServiceSpec{Ports: ports}}
		list, err := networking.Published(s)
		got := []string{}
		for _, p := range list {
			got = append(got, fmt.Sprintf("%d:%s", p.Host, p.Port.Name))
		}
		if text := fmt.Sprint(got); err == nil && text != want || err != nil && err.Error() != want {
			t.Errorf("%q: got %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestSelects(t *testing.T) {
	labels := map[string]string{"app": "web", "tier": ""}
	for _, tt := range []struct {
		selector map[string]string
		want     bool
	}{
		{nil, false},
		{map[string]string{"app": "web"}, true},
		{map[string]string{"app": "web", "tier": ""}, true},
		{map[string]string{"app": "db"}, false},
		{map[string]string{"app": "web", "zone": ""}, false},
	} {
		if got := networking.Selects(&corev1.Service{Spec: corev1.ServiceSpec{Selector: tt.selector}}, labels); got != tt.want {
			t.Errorf("Selects with selector %v = %v, want %v", tt.selector, got, tt.want)
		}
	}
}

func TestPublishOnlyOnServices(t *testing.T) {
	_, err := Parse("x.yaml", []byte(objecttest.Edit(t, objecttest.Deployment, `team: "blue"`, `skein.dev/publish: "80"`)), "")
	if want := `x.yaml:7: deployment "web": metadata.annotations["skein.dev/publish"]: is only valid on Services`; errText(err) != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// allocatedService returns the Service front with its node ports allocated.
func allocatedService(t *testing.T) *corev1.Service {
	t.Helper()
	s, err := object.Decode[corev1.Service](stored(t, objecttest.Service))
	if err != nil {
		t.Fatal(err)
	}
	s.Spec.Ports[1].NodePort = 30001
	s.Spec.Ports[2].NodePort = 30002
	return s
}

func TestServiceUpdate(t *testing.T) {
	tests := map[string]struct {
		from, to string
		want     string // the serviceLine, or the error
	}{
		"keeps allocated values": {
			"  clusterIP: 10.96.7.7\n", "",
			"NodePort address 10.96.7.7[10.96.7.7] IPv4 SingleStack affinity ClientIP 10800 internal Cluster external Local ports [80/TCP->http:30080 443/TCP->8443:30001 53/UDP->53:30002]",
		},
		"added port": {
			"  - name: dns", "  - {name: more, port: 81}\n  - name: dns",
			"NodePort address 10.96.7.7[10.96.7.7] IPv4 SingleStack affinity ClientIP 10800 internal Cluster external Local ports [80/TCP->http:30080 443/TCP->8443:30001 81/TCP->81:0 53/UDP->53:30002]",
		},
		"changed address": {"10.96.7.7", "10.96.7.8", `test.yaml:9: service "front": spec.clusterIP: cannot be changed from 10.96.7.7`},
		"type ClusterIP with a node port": {
			"type: NodePort\n  clusterIP: 10.96.7.7\n  selector:\n    app: web\n  sessionAffinity: ClientIP\n  externalTrafficPolicy: Local\n", "selector: {app: web}\n",
			`test.yaml:13: service "front": spec.ports[0].nodePort: not allowed on a Service of type ClusterIP`,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			text := objecttest.Edit(t, objecttest.Service, tt.from, tt.to)
			list, err := Parse("test.yaml", []byte(text), "")
			if err == nil {
				var next object.Object
				if next, _, err = list[0].Update(objecttest.Row(t, allocatedService(t), 6)); err == nil {
					if diff := cmp.Diff(tt.want, serviceLine(next.(*corev1.Service))); diff != "" {
						t.Errorf("(-want +got):\n%s", diff)
					}
					return
				}
			}
			if errText(err) != tt.want {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
		})
	}
}

func TestServicePatch(t *testing.T) {
	const rest = " IPv4 SingleStack affinity ClientIP 10800 internal Cluster external "
	tests := map[string]struct{ patch, want string }{
		"change to ClusterIP": {
			`{"metadata":{"annotations":{"skein.dev/publish":null}},"spec":{"type":"ClusterIP"}}`,
			"ClusterIP address 10.96.7.7[10.96.7.7]" + rest + " ports [80/TCP->http:0 443/TCP->8443:0 53/UDP->53:0]",
		},
		"change published port": {
			`{"metadata":{"annotations":{"skein.dev/publish":"9000"}}}`,
			"NodePort address 10.96.7.7[10.96.7.7]" + rest + "Local ports [80/TCP->http:30080 443/TCP->8443:30001 53/UDP->53:30002]",
		},
		"no affinity": {
			`{"spec":{"sessionAffinity":"None"}}`,
			"NodePort address 10.96.7.7[10.96.7.7] IPv4 SingleStack affinity None 0 internal Cluster external Local ports [80/TCP->http:30080 443/TCP->8443:30001 53/UDP->53:30002]",
		},
		"no address": {`{"spec":{"clusterIP":null,"clusterIPs":null}}`, `service "front": spec.clusterIP: cannot be changed from 10.96.7.7`},
		"a status":   {`{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.1"}]}}}`, `service "front": status: cannot be changed: it is set by the cluster`},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			next, _, err := patchRow(objecttest.Row(t, allocatedService(t), 6), []byte(tt.patch))
			got := errText(err)
			if err == nil {
				got = serviceLine(next.(*corev1.Service))
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestServiceToExternalNameAndBack(t *testing.T) {
	s := allocatedService(t)
	s.Annotations = nil
	next, _, err := patchRow(objecttest.Row(t, s, 6), []byte(`{"spec":{"type":"ExternalName","externalName":"x.example.com"}}`))
	if err != nil {
		t.Fatal(err)
	}
	if s := next.(*corev1.Service); s.Spec.ClusterIP != "" || s.Spec.Ports[0].NodePort != 0 {
		t.Errorf("after changing to ExternalName: got %s, want no cluster IP or node ports", serviceLine(s))
	}
	next, _, err = patchRow(objecttest.Row(t, next, 7), []byte(`{"spec":{"type":"ClusterIP"}}`))
	if err != nil {
		t.Fatal(err)
	}
	if s := next.(*corev1.Service); s.Spec.ExternalName != "" || s.Spec.InternalTrafficPolicy == nil {
		t.Errorf("after changing back to ClusterIP: got %s, want no external name and an internal traffic policy", serviceLine(s))
	}
}

func TestTunnelKeyIsReadOnly(t *testing.T) {
	row := objecttest.Row(t, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "u", Annotations: map[string]string{object.AnnotationTunnelKey: "abc"}}}, 5)
	_, _, err := patchRow(row, []byte(`{"metadata":{"annotations":{"skein.dev/wireguard-key":"x"}}}`))
	if want := `node "n1": metadata.annotations["skein.dev/wireguard-key"]: cannot be changed: it is set by the cluster`; errText(err) != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
