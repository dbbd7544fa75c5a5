package projectnetworks_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: %s}}"
	record    = "{apiVersion: skein.dev/v1, kind: ProjectNetwork, metadata: {name: project, namespace: %s}, spec: %s}"
	service   = `
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: %[1]s, name: %[2]s}
spec:
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata:
      labels: {app: %[2]s, app.kubernetes.io/part-of: %[1]s}
      annotations: {compose.skein.dev/networks: "%[3]s"}
    spec: {containers: [{name: main, image: demo}]}`
	policy = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {namespace: shop, name: blog, annotations: {skein.dev/adds-to-project: "true"}}
spec:
  podSelector: {matchLabels: {app: redis}}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: blog}}}], ports: [{port: %d}]}]`
)

// A world has the projects shop and blog. It is also the data plane of the node n1.
type world struct {
	*apitest.World
	t      *testing.T
	client skeinv1connect.ProjectNetworkServiceClient
	open   []*skeinv1.ForeignConnection
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{World: apitest.New(t), t: t}
	w.Server.ProjectNetworks.DataPlane = w
	w.client = skeinv1connect.NewProjectNetworkServiceClient(w.Dial(w.Server.SocketHandler(), ""))

	for name, app := range map[string]string{"shop": "redis", "blog": "app"} {
		w.MustApply(fmt.Sprintf(namespace, name))
		w.MustApply(fmt.Sprintf(record, name, "{isolated: true}"))
		w.MustApply(fmt.Sprintf(service, name, app, name+"_default"))
	}
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "redis-1", UID: "redis-1"},
		Spec:       corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{Phase: corev1.PodRunning},
	})
	return w
}

func (w *world) ForeignConnections(string) ([]*skeinv1.ForeignConnection, error) { return w.open, nil }

func (*world) LookUpVisitor(netip.Addr) ([]netip.Prefix, error) { return nil, nil }

func fromBlog(port int32) []*skeinv1.ForeignConnection {
	return []*skeinv1.ForeignConnection{{
		Namespace: "shop", Service: "redis", Protocol: "TCP", Port: port, ClientNamespace: "blog", ClientName: "app", Refused: true,
	}}
}

func (w *world) report(connections []*skeinv1.ForeignConnection) {
	w.t.Helper()
	if err := w.Server.ProjectNetworks.Report(w.t.Context(), connections); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) expectClients(want string) {
	w.t.Helper()
	resp, err := w.client.ListForeignClients(w.t.Context(), &skeinv1.ListForeignClientsRequest{Namespace: "shop"})
	if err != nil {
		w.t.Fatal(err)
	}

	var got []string
	for _, c := range resp.GetClients() {
		got = append(got, fmt.Sprintf("%s/%s%v:%d", c.GetNamespace(), c.GetName(), c.GetNetworks(), c.GetPort()))
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("clients = %q, want %q", got, want)
	}
}

func TestClientsAreListedUntilTheyAreAdmitted(t *testing.T) {
	w := newWorld(t)
	w.report(fromBlog(6379))
	w.report(fromBlog(6379))
	w.open = fromBlog(6380)
	w.expectClients("blog/app[blog_default]:6379 blog/app[blog_default]:6380")

	w.MustApply(fmt.Sprintf(policy, 6380))
	w.expectClients("blog/app[blog_default]:6379")

	w.MustApply(fmt.Sprintf(service, "blog", "app", "blog_default,shop_default"))
	w.expectClients("")
}

func TestNodeReportsOnlyAboutItsOwnProjects(t *testing.T) {
	w := newWorld(t)
	w.report([]*skeinv1.ForeignConnection{{Namespace: "blog", Service: "app", Protocol: "TCP", Port: 80, ClientNamespace: "shop", ClientName: "redis"}})

	resp, err := w.client.ListForeignClients(t.Context(), &skeinv1.ListForeignClientsRequest{Namespace: "blog"})
	if err != nil || len(resp.GetClients()) > 0 {
		t.Errorf("got %v, %v, want no clients", resp, err)
	}
}

func TestRefusalIsExplained(t *testing.T) {
	w := newWorld(t)
	w.report(fromBlog(6379))

	const want = "project shop refused a connection from app in namespace blog to port 6379/tcp of redis"
	for namespace, name := range map[string]string{"shop": "redis", "blog": "app"} {
		e, err := w.Server.Diagnoser.ExplainObject(t.Context(), &skeinv1.ObjectRef{Kind: "deployment", Namespace: namespace, Name: name})
		if err != nil || !strings.Contains(fmt.Sprint(e.Findings), want) {
			t.Errorf("the explanation of %s lacks the refusal: %v, %v", name, e, err)
		}
	}
}

func TestOverlappingSubnetIsRefused(t *testing.T) {
	w := newWorld(t)
	const spec = "{isolated: true, networks: [{name: back, subnet: 10.64.8.0/24, gateway: 10.64.8.1}]}"
	if _, err := w.Apply(fmt.Sprintf(record, "shop", spec)); err == nil || !strings.Contains(err.Error(), "overlaps") {
		t.Errorf("got %v, want an overlap", err)
	}
}
