package addressroute_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/addressprovider/hetznertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const addr = "203.0.113.7"

type project = hetznertest.Project

// pipes is an in-memory listener.
type pipes struct {
	conns  chan net.Conn
	closed <-chan struct{}
}

func (p pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (pipes) Close() error   { return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// A fixture is a cluster of three nodes with one address at a mock of Hetzner.
type fixture struct {
	*leadertest.World
	api  *hetznertest.API
	hang atomic.Bool
}

func run(t *testing.T, test func(*fixture)) {
	t.Helper()
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		p := project{Token: "token", Delay: time.Second, FloatingIPs: []hetznertest.FloatingIP{{IP: addr}}}
		for i, name := range []string{"n1", "n2", "n3"} {
			ip := fmt.Sprint("10.0.0.", i+1)
			p.Servers = append(p.Servers, hetznertest.Server{Name: name, PrivateIP: ip})
			w.EditNode(name, func(n *corev1.Node) { n.Annotations = map[string]string{object.AnnotationAdvertise: ip + ":7373"} })
		}
		f := &fixture{World: w, api: hetznertest.New(p)}
		ctx, cancel := context.WithCancel(w.Ctx)
		listener := pipes{make(chan net.Conn), ctx.Done()}
		server := &http.Server{ReadHeaderTimeout: time.Hour, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if f.hang.Load() {
				<-r.Context().Done()
				return
			}
			f.api.ServeHTTP(w, r)
		})}
		var wg sync.WaitGroup
		defer func() { cancel(); _ = server.Close(); wg.Wait() }()
		wg.Go(func() { _ = server.Serve(listener) })
		w.StopLeader()
		w.Configure(func(c *leader.Config) { c.AddressRoutes.Dial = listener.dial })
		w.StartLeader()

		f.putToken("token")
		w.Put(&object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"}, Spec: networking.AddressPoolSpec{
			Addresses: []string{addr}, Provider: &networking.AddressProvider{Type: networking.ProviderHetzner, Secret: "hetzner"},
		}})
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		object.Default(s)
		w.Put(s)
		f.wait(5 * time.Second)
		f.wantRouted("n1")
		test(f)
	})
}

func (f *fixture) putToken(token string) {
	s, err := object.SealSecret(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: ingress.SystemNamespace, Name: "hetzner", UID: "secret"},
		Data:       map[string][]byte{"token": []byte(token + "\n"), "url": []byte("http://10.0.0.254/v1")},
	}, nil, leadertest.Sealer{})
	if err != nil {
		f.T.Fatal(err)
	}
	f.Put(s)
}

func (f *fixture) pool() *object.AddressPool {
	return leadertest.Decode[object.AddressPool](f.World, leadertest.MustGet(f.World, state.Key{Kind: object.KindAddressPool, Name: "public"}))
}

// wait lets time pass while the holder renews its lease.
func (f *fixture) wait(d time.Duration) {
	for start := time.Now(); time.Since(start) < d; time.Sleep(250 * time.Millisecond) {
		for _, u := range f.pool().Status.Uses {
			_, _ = f.Leader().LeaseAddresses(f.Ctx, u.Node, []*skeinv1.AddressClaim{{Address: addr, Generation: u.Generation, Held: u.Generation}})
		}
	}
}

func (f *fixture) problems() string {
	return strings.Join(object.KindsByName[object.KindAddressPool].Health(f.pool(), nil).Problems, "\n")
}

func (f *fixture) wantRouted(node string) {
	f.T.Helper()
	if got, problems := f.api.ServerOf(addr), f.problems(); got != node || problems != "" || f.pool().Status.Uses[0].Node != node {
		f.T.Fatalf("routed to %q with problems %q and status %+v, want %s", got, problems, f.pool().Status, node)
	}
}

func (f *fixture) wantProblem(text string) {
	f.T.Helper()
	if got := f.problems(); !strings.Contains(got, text) {
		f.T.Errorf("got problems %q, want %q", got, text)
	}
}

func (f *fixture) wantPrediction(node, text string) {
	f.T.Helper()
	if a := f.Predict(node).GetAddresses(); len(a) != 1 || !strings.Contains(a[0].GetSummary(), text) || a[0].GetProblem() == strings.Contains(text, "until") {
		f.T.Errorf("predicted %v, want %q", a, text)
	}
}

func (f *fixture) exclude(node string) {
	f.EditNode(node, func(n *corev1.Node) { metav1.SetMetaDataLabel(&n.ObjectMeta, corev1.LabelNodeExcludeBalancers, "true") })
}

// requests returns the number of requests since the last call.
func (f *fixture) requests() (n int) {
	f.api.With(func(p *project) {
		n = p.Requests
		p.Requests = 0
	})
	return n
}

func (f *fixture) divert(server int) {
	f.api.With(func(p *project) { p.FloatingIPs[0].Server = server })
}

func TestLateCallsAreCorrected(t *testing.T) {
	run(t, func(f *fixture) {
		f.wait(5 * time.Minute)
		f.StopLeader()
		f.StartLeader()
		f.wait(time.Second)
		f.divert(3) // by the former leader
		f.wait(4 * time.Second)
		f.wantRouted("n1")

		f.wait(5 * time.Minute)
		f.divert(2) // by a user
		f.wait(65 * time.Second)
		f.wantRouted("n1")
		if events := fmt.Sprint(f.Events("public")); !strings.Contains(events, "RouteCorrected") {
			t.Errorf("got events %s, want RouteCorrected", events)
		}

		f.requests()
		before := len(f.Transactions())
		f.wait(10 * time.Minute)
		if requests, writes := f.requests(), len(f.Transactions())-before; requests > 33 || writes > 0 {
			t.Errorf("%d requests and %d writes in ten steady minutes", requests, writes)
		}
	})
}

func TestAbandonedActionIsOverruled(t *testing.T) {
	run(t, func(f *fixture) {
		f.api.With(func(p *project) { p.Delay = 4 * time.Second })
		f.exclude("n1")
		f.wait(time.Second)
		f.wantProblem("the provider still routes 203.0.113.7 to n1 instead of n2")
		if f.pool().RouteLeaving("n1") == "" {
			t.Error("a drain of n1 would not wait for the route")
		}
		f.exclude("n2") // the address is locked now
		f.wait(9 * time.Second)
		f.wantRouted("n3")
	})
}

func TestProviderIsDownForAnHour(t *testing.T) {
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusTooManyRequests} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			run(t, func(f *fixture) {
				f.api.With(func(p *project) { p.Status = status })
				f.exclude("n1")
				f.wait(time.Minute)
				f.requests()
				version := f.pool().ResourceVersion
				f.wait(time.Hour)
				f.wantProblem("still routes 203.0.113.7 to n1 instead of n2: ")
				if n := f.requests(); n > 250 || f.pool().ResourceVersion != version {
					t.Errorf("%d requests in an hour; the pool's version went from %s to %s", n, version, f.pool().ResourceVersion)
				}
				s := leadertest.Decode[corev1.Service](f.World, leadertest.MustGet(f.World, state.Key{Kind: object.KindService, Namespace: "default", Name: "web"}))
				if why := networking.UnreachableReason(s); !strings.Contains(why, "still routes") {
					t.Errorf("the Service reports %q", why)
				}
				f.api.With(func(p *project) { p.Status = 0 })
				f.wait(18 * time.Second)
				f.wantRouted("n2")
			})
		})
	}
}

func TestRevokedTokenIsReportedBeforeAFailover(t *testing.T) {
	run(t, func(f *fixture) {
		f.wantPrediction("n1", "until the provider")
		f.api.With(func(p *project) { p.Token = "new" })
		f.wait(2 * time.Minute)
		f.wantProblem("203.0.113.7 cannot fail over: the token is invalid or revoked")
		f.wantPrediction("n1", "calls to the provider fail")
		if events := fmt.Sprint(f.Events("public")); !strings.Contains(events, "RouteFailed") {
			t.Errorf("got events %s, want RouteFailed", events)
		}
		f.putToken("new")
		f.wait(time.Second)
		f.wantRouted("n1")
	})
}

func TestHangingProviderTimesOut(t *testing.T) {
	run(t, func(f *fixture) {
		f.hang.Store(true)
		f.wait(time.Minute)
		f.wantProblem("did not finish within 30s")
		f.hang.Store(false)
		f.exclude("n1") // does not wait for the call that hangs
		f.wait(2 * time.Second)
		f.wantRouted("n2")
	})
}

func TestNodeWithoutServerIsAvoided(t *testing.T) {
	run(t, func(f *fixture) {
		f.api.With(func(p *project) { p.Servers[1].PrivateIP = "" })
		f.wait(time.Minute)
		f.exclude("n1")
		f.wait(2 * time.Second)
		f.wantRouted("n3")
		f.wantPrediction("n3", "no other node can hold it")
		f.EditNode("n2", func(n *corev1.Node) { n.Annotations[networking.AnnotationServer] = "2" })
		f.wait(time.Minute)
		f.wantPrediction("n3", "until the provider")
	})
}

func TestRefusedServerIsAvoided(t *testing.T) {
	run(t, func(f *fixture) {
		f.api.With(func(p *project) { p.Locked = []string{"n2"} })
		f.exclude("n1")
		f.wait(15 * time.Second)
		f.wantRouted("n3")
		if events := fmt.Sprint(f.Events("public")); !strings.Contains(events, "RouteRefused") {
			t.Errorf("got events %s, want RouteRefused", events)
		}

		f.wait(15 * time.Minute)
		f.wantRouted("n3")
		if refused := f.pool().Status.Routes[0].Refused; len(refused) > 0 {
			t.Errorf("the refusals %v were not forgotten", refused)
		}
	})
}

func TestRefusedServersAreTriedInTurn(t *testing.T) {
	for recovers, stays := range map[string]string{"n2": "n3", "n3": "n2"} {
		t.Run(recovers, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.api.With(func(p *project) { p.Locked = []string{"n2", "n3"} })
				before := f.pool().Status.Uses[0].Generation
				f.exclude("n1")
				f.wait(10 * time.Minute)
				f.wantProblem("still routes 203.0.113.7 to n1")
				if moves := f.pool().Status.Uses[0].Generation - before; moves > 12 {
					t.Errorf("the address moved %d times in ten minutes", moves)
				}

				f.api.With(func(p *project) { p.Locked = []string{stays} })
				f.wait(2 * time.Minute)
				f.wantRouted(recovers)
			})
		})
	}
}

func TestDeposedLeaderDoesNotCall(t *testing.T) {
	run(t, func(f *fixture) {
		f.SetQuorum(false)
		f.requests()
		f.divert(2)
		f.wait(time.Minute)
		if n := f.requests(); n > 0 {
			t.Errorf("a leader without a quorum made %d requests", n)
		}
	})
}

func TestPausedPoolLeavesTheAddressAlone(t *testing.T) {
	run(t, func(f *fixture) {
		p := f.pool()
		networking.PauseRestored(p, nil)
		f.Put(p)
		f.wait(time.Second)
		f.divert(3)
		f.requests()
		f.wait(5 * time.Minute)
		if n := f.requests(); n > 0 {
			t.Errorf("a paused pool made %d requests", n)
		}
		f.wantProblem("skein annotate addresspool/public skein.dev/resume=true")
		f.wantPrediction("n1", "paused")

		p = f.pool()
		p.Annotations = map[string]string{networking.AnnotationResume: "true"}
		f.Put(p)
		f.wait(3 * time.Second)
		f.wantRouted("n1")
		p = f.pool()
		if len(p.Annotations) > 0 {
			t.Errorf("annotations %v remain", p.Annotations)
		}
	})
}

func TestMissingProgram(t *testing.T) {
	run(t, func(f *fixture) {
		f.wait(time.Minute) // all nodes become voters
		f.EditNode("n2", func(n *corev1.Node) {
			n.Status.Addresses = append(n.Status.Addresses, corev1.NodeAddress{Type: networking.AddressProgram, Address: "route"})
		})
		p := f.pool()
		p.Spec.Provider.Type = networking.ProviderProgram
		f.StopLeader()
		f.Put(p)
		f.SetQuorum(false) // no call yet
		f.StartLeader()
		f.wait(500 * time.Millisecond)
		f.wantPrediction("n1", "cannot move while n3 is the leader")
		f.SetQuorum(true)
		f.wait(time.Second)
		f.wantProblem("the leader n1 has no program")
	})
}
