package dnsrecords_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/dnsrecords"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	zone = "example.com"
	shop = "shop.example.com"
)

// A cluster runs only the controller under test. Node nI has the address 192.0.2.(base+I).
type cluster struct {
	*leadertest.World
	id   string
	base int
	dns  *dnsprovidertest.Fake
	stop func()
}

// run runs a test with a cluster of three nodes that has the zone, but no hosts.
func run(t *testing.T, test func(*cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(newCluster(t, dnsprovidertest.NewFake(zone), "b", 0)) })
}

func newCluster(t *testing.T, dns *dnsprovidertest.Fake, id string, base int) *cluster {
	c := &cluster{World: leadertest.New(t, "n1"), id: id, base: base, dns: dns}
	for i := 1; i <= 3; i++ {
		name := fmt.Sprint("n", i)
		c.Put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Annotations: map[string]string{object.AnnotationAdvertise: fmt.Sprintf("192.0.2.%d:7373", base+i)}},
			Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
				{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: core.NodeRouterReady, Status: corev1.ConditionTrue},
			}},
		})
	}
	c.putToken("good")
	c.Put(&dnszone.DNSZone{ObjectMeta: metav1.ObjectMeta{Name: zone, UID: "zone"}, Spec: dnszone.Spec{
		Provider: dnsprovider.RFC2136, Secret: "token", Namespaces: []string{"default"}, TTL: metav1.Duration{Duration: time.Minute}, Revision: 1,
	}})
	c.start()
	t.Cleanup(func() { c.stop() })
	return c
}

func (c *cluster) putToken(token string) {
	secret, err := object.SealSecret(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: ingress.SystemNamespace, Name: "token", UID: "token"}, Data: map[string][]byte{zones.KeyToken: []byte(token)},
	}, nil, leadertest.Sealer{})
	if err != nil {
		c.T.Fatal(err)
	}
	c.Put(secret)
}

// start starts a term.
func (c *cluster) start() {
	ctx, cancel := context.WithCancel(c.Ctx)
	term := controller.NewTerm(c.TermConfig(), slog.New(slog.DiscardHandler))
	done := make(chan error)
	open := func(dnsprovider.Config) (dnsprovider.Provider, error) {
		return &struct{ dnsprovider.Provider }{c.dns}, nil
	}
	go func() { done <- dnsrecords.Run(ctx, term, dnsrecords.Config{ClusterID: c.id, Open: open}) }()
	c.stop = func() {
		cancel()
		if err := <-done; err != nil {
			c.T.Error(err)
		}
		term.Close()
	}
	synctest.Wait()
}

// settle lets the controller act and store its status.
func settle() { time.Sleep(200 * time.Millisecond) }

func (c *cluster) serve(hosts ...string) {
	for _, host := range hosts {
		c.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName(host), UID: types.UID(host)}, Spec: ingress.SiteSpec{Host: host, Owner: "default"}})
	}
	settle()
}

func (c *cluster) unserve(host string) {
	c.Delete(state.Key{Kind: object.KindSite, Name: ingress.SiteName(host)})
}

func (c *cluster) setReady(status corev1.ConditionStatus, nodes ...string) {
	for _, node := range nodes {
		c.EditNode(node, func(n *corev1.Node) { n.Status.Conditions[0].Status = status })
	}
	settle()
}

func (c *cluster) setRouter(node string, status corev1.ConditionStatus, reason string) {
	c.EditNode(node, func(n *corev1.Node) {
		n.Status.Conditions[1] = corev1.NodeCondition{Type: core.NodeRouterReady, Status: status, Reason: reason, Message: reason}
	})
	settle()
}

func (c *cluster) fail(nodes ...string) { c.setReady(corev1.ConditionUnknown, nodes...) }
func (c *cluster) heal(nodes ...string) { c.setReady(corev1.ConditionTrue, nodes...) }

func (c *cluster) zone() *dnszone.DNSZone { return zones.Get(c.Store, zone) }

// request changes the zone as DNSService does.
func (c *cluster) request(edit func(*dnszone.Spec)) {
	z := c.zone()
	z.Spec.Revision++
	edit(&z.Spec)
	c.Put(z)
	settle()
}

func takeOver(s *dnszone.Spec) {
	s.Paused = false
	s.TakeOver = s.Revision
}

// want checks the last bytes of a name's A records.
func (c *cluster) want(name string, last ...int) {
	c.T.Helper()
	var want []string
	for _, b := range last {
		want = append(want, fmt.Sprint("192.0.2.", b))
	}
	if got := c.dns.Values(name, dnsprovider.A); !slices.Equal(got, want) {
		c.T.Fatalf("%s has the addresses %v, want %v; status: %+v", name, got, want, c.zone().Status)
	}
}

// wantProblem checks the problem of a name. The empty text stands for none.
func (c *cluster) wantProblem(name, text string) {
	c.T.Helper()
	z := c.zone()
	if r := zones.NewPlan(c.Store, z, time.Now()).Report(z, name); !strings.Contains(r.Problem, text) || text == "" && (r.Problem != "" || r.Pending) {
		c.T.Fatalf("the report is %+v, want the problem %q", r, text)
	}
}

// callsDuring returns the number of calls to the provider while some time passes.
func (c *cluster) callsDuring(d time.Duration) int {
	before := c.dns.Calls()
	time.Sleep(d)
	return c.dns.Calls() - before
}

func manyHosts(n int) (hosts []string) {
	for i := range n {
		hosts = append(hosts, fmt.Sprintf("h%d.%s", i, zone))
	}
	return hosts
}

// failName makes all calls for one name return err.
func (c *cluster) failName(name string, err error) {
	c.dns.SetHook(func(_ context.Context, called string, _ *dnsprovider.Change) error {
		if called == name {
			return err
		}
		return nil
	})
}
