package dnsrecords_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
)

func TestRecordsFollowHosts(t *testing.T) {
	run(t, func(c *cluster) {
		c.dns.Set(zone, dnsprovider.TXT, time.Hour, "v=spf1 -all")
		c.serve(zone, "*.apps.example.com", "shop.notexample.com")
		c.want(zone, 1, 2, 3)
		c.want("*.apps.example.com", 1, 2, 3)
		c.wantProblem(zone, "")
		if sets, _ := c.dns.Get(c.Ctx, zone); sets[1].TTL != time.Hour || len(sets[1].Values) != 2 {
			t.Errorf("the zone's own TXT record changed: %v", sets[1])
		}
		commits := len(c.Transactions())
		if calls := c.callsDuring(29 * time.Minute); calls > 0 || len(c.Transactions()) > commits {
			t.Errorf("an idle zone made %d calls and %d commits", calls, len(c.Transactions())-commits)
		}
		c.dns.Set(zone, dnsprovider.A, time.Minute, "192.0.2.1")
		time.Sleep(2 * time.Minute)
		c.want(zone, 1, 2, 3)

		c.unserve(zone)
		c.unserve("*.apps.example.com")
		time.Sleep(30 * time.Second)
		c.want(zone, 1, 2, 3) // the host may be about to return
		time.Sleep(time.Minute)
		if names, txt := c.dns.Names(), c.dns.Values(zone, dnsprovider.TXT); len(names) != 1 || len(txt) != 1 || len(c.zone().Status.Names) > 0 {
			t.Errorf("the zone has the names %v and the TXT records %v, want only its owner's", names, txt)
		}
		c.want(zone)
	})
}

func TestRecordsOfOthersAreNotChanged(t *testing.T) {
	for _, tt := range []struct {
		typ            dnsprovider.Type
		value, problem string
	}{
		{dnsprovider.A, "198.51.100.1", "skein did not create (198.51.100.1)"},
		{dnsprovider.AAAA, "2001:db8::1", "skein did not create (2001:db8::1)"},
		{dnsprovider.CNAME, "cdn.example.net", "CNAME record for cdn.example.net"},
	} {
		t.Run(string(tt.typ), func(t *testing.T) {
			run(t, func(c *cluster) {
				c.dns.Set(shop, tt.typ, time.Hour, tt.value)
				c.serve(shop)
				c.request(takeOver)
				c.fail("n2")
				c.wantProblem(shop, tt.problem)
				c.unserve(shop)
				time.Sleep(time.Hour)
				if changes := c.dns.Changes(); len(changes) > 0 {
					t.Fatalf("the controller made the changes %v", changes)
				}
				c.serve(shop)
				c.dns.Set(shop, tt.typ, 0)
				time.Sleep(15 * time.Second)
				c.want(shop, 1, 3)
			})
		})
	}
}

func TestNameWithoutMarkerIsGivenUp(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.dns.Set(shop, dnsprovider.TXT, 0)
		c.fail("n2")
		c.want(shop, 1, 2, 3)
		c.wantProblem(shop, "did not create")
	})
}

// The leader stops before each call of a name's life in turn. The host is deleted while there is no
// leader, so only the status can lead the next one to the marker.
func TestInterruptedLeaderLeavesNothingBehind(t *testing.T) {
	for calls := range int32(7) {
		t.Run(fmt.Sprint(calls), func(t *testing.T) {
			run(t, func(c *cluster) {
				var made atomic.Int32
				c.dns.SetHook(func(ctx context.Context, _ string, _ *dnsprovider.Change) error {
					if made.Add(1) > calls {
						<-ctx.Done()
					}
					return nil
				})
				c.serve(shop)
				c.unserve(shop)
				c.request(func(*dnszone.Spec) {})
				c.stop()
				c.dns.SetHook(nil)
				c.start()
				time.Sleep(2 * time.Minute)
				if names := c.dns.Names(); len(names) > 0 {
					t.Errorf("the zone still has %v", names)
				}
			})
		})
	}
}

func TestMarkerWithoutRecordsIsCompleted(t *testing.T) {
	run(t, func(c *cluster) {
		c.dns.Set(shop, dnsprovider.TXT, time.Minute, "skein-cluster=b")
		c.serve(shop)
		c.want(shop, 1, 2, 3)
	})
}

func TestFlappingNodeReturnsLaterEachTime(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		for _, quiet := range []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute} {
			c.fail("n2")
			c.want(shop, 1, 3)
			c.heal("n2")
			c.stop() // the next leader continues the quiet period
			c.start()
			time.Sleep(quiet - 2*time.Second)
			c.want(shop, 1, 3)
			time.Sleep(3 * time.Second)
			c.want(shop, 1, 2, 3)
		}
		time.Sleep(2 * time.Hour)
		c.fail("n2")
		c.heal("n2")
		time.Sleep(31 * time.Second)
		c.want(shop, 1, 2, 3)
	})
}

func TestFailedRouterLeaves(t *testing.T) {
	run(t, func(c *cluster) {
		c.request(func(s *dnszone.Spec) { s.APIName = "api.example.com" })
		c.serve(shop)
		c.setRouter("n1", corev1.ConditionFalse, core.ReasonRouterStarting)
		c.want("api.example.com", 1, 2, 3)
		c.setRouter("n1", corev1.ConditionTrue, core.ReasonRouterServing)
		c.want(shop, 1, 2, 3) // a start is not a failure, so there is no quiet period
		c.setRouter("n1", corev1.ConditionFalse, core.ReasonRouterPort)
		c.want(shop, 2, 3)
		c.setRouter("n2", corev1.ConditionTrue, core.ReasonRouterFirewall)
		c.want(shop, 3)
		c.setRouter("n3", corev1.ConditionTrue, core.ReasonRouterFirewall)
		c.want(shop, 2, 3) // such a firewall may admit only a CDN
		c.Put(&ingress.Router{ObjectMeta: metav1.ObjectMeta{Name: ingress.RouterName, UID: "r"}, Spec: ingress.RouterSpec{Address: "192.0.2.99"}})
		settle()
		c.want(shop, 99)
		c.want("api.example.com", 99)
	})
}

func TestLastRecordsStayWhenAllNodesAreUnhealthy(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.fail("n1")
		c.fail("n2")
		c.fail("n3")
		time.Sleep(time.Hour)
		c.want(shop, 3)
		if names := zones.NewPlan(c.Store, c.zone(), time.Now()).Unserved(c.zone()); !slices.Equal(names, []string{shop}) {
			t.Errorf("the unserved names are %v", names)
		}
		c.heal("n1") // needs no quiet period
		c.want(shop, 1)
	})
}

func TestNewLeaderRemovesDeadNodeFromManyHosts(t *testing.T) {
	run(t, func(c *cluster) {
		hosts := manyHosts(200)
		c.serve(hosts...)
		c.stop()
		c.dns.SetHook(func(context.Context, string, *dnsprovider.Change) error {
			time.Sleep(100 * time.Millisecond)
			return nil
		})
		before := c.dns.Calls()
		c.start()
		time.Sleep(time.Second) // until the verdict
		c.fail("n1")
		time.Sleep(3 * time.Second)
		for _, host := range hosts {
			c.want(host, 2, 3)
		}
		if calls := c.dns.Calls() - before; calls > 2*len(hosts)+5 {
			t.Errorf("the new leader made %d calls for %d hosts", calls, len(hosts))
		}
	})
}

func TestProviderIsDownForAnHour(t *testing.T) {
	run(t, func(c *cluster) {
		hosts := manyHosts(30)
		c.serve(hosts...)
		c.dns.Fail(errors.New("status 503"))
		c.fail("n2")
		if calls := c.callsDuring(time.Hour); calls < 30 || calls > 70 {
			t.Errorf("the controller made %d calls, want about one a minute", calls)
		}
		if s := c.zone().Status; !strings.Contains(s.Error, "503") || s.Rejected || time.Since(s.FailingSince.Time) < time.Hour {
			t.Errorf("the status has the error %q since %v", s.Error, s.FailingSince)
		}
		c.wantProblem(hosts[0], "requests to the DNS provider fail")
		c.dns.Fail(nil)
		time.Sleep(61 * time.Second)
		for _, host := range hosts {
			c.want(host, 1, 3)
			c.wantProblem(host, "")
		}
		if s := c.zone().Status; s.Error != "" {
			t.Errorf("the error %q outlived the outage", s.Error)
		}
	})
}

func TestFailingNameDoesNotDelayOthers(t *testing.T) {
	run(t, func(c *cluster) {
		c.dns.SetHook(func(_ context.Context, name string, _ *dnsprovider.Change) error {
			if name == "bad.example.com" {
				return errors.New("the name is delegated")
			}
			return nil
		})
		c.serve("bad.example.com", shop)
		time.Sleep(10*time.Minute + 10*time.Second)
		c.fail("n2")
		c.want(shop, 1, 3)
		c.wantProblem("bad.example.com", "fail")
		c.serve("new.example.com")
		c.want("new.example.com", 1, 3)
	})
}

func TestRateLimitIsHonoured(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.dns.Fail(&dnsprovider.RateLimitError{RetryAfter: 5 * time.Minute})
		c.fail("n2")
		c.dns.Fail(nil)
		before := c.dns.Calls()
		c.fail("n3")
		c.request(func(*dnszone.Spec) {})
		time.Sleep(4 * time.Minute)
		if c.dns.Calls() > before {
			t.Error("the controller called the provider during its limit")
		}
		time.Sleep(time.Minute)
		c.want(shop, 1)
	})
}

func TestRevokedToken(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.dns.Fail(dnsprovider.ErrUnauthorized)
		time.Sleep(31 * time.Minute)
		if s := c.zone().Status; !s.Rejected {
			t.Errorf("the routine check left the status %+v", s)
		}
		c.fail("n2")
		if calls := c.callsDuring(time.Hour); calls > 13 {
			t.Errorf("the controller made %d calls with a revoked token", calls)
		}
		c.dns.Fail(nil)
		c.putToken("new")
		settle()
		c.want(shop, 1, 3)
	})
}

func TestTwoClustersInOneZone(t *testing.T) {
	run(t, func(c *cluster) {
		other := newCluster(c.T.(*testing.T), c.dns, "a", 10)
		c.serve(shop)
		other.serve(shop, "blog.example.com")
		c.want(shop, 1, 2, 3)
		c.want("blog.example.com", 11, 12, 13)
		other.wantProblem(shop, "another cluster")
		other.request(func(s *dnszone.Spec) { s.Deleting = true })
		c.want(shop, 1, 2, 3)
		c.want("blog.example.com")
		if other.zone() != nil || len(other.Store.List(object.KindSecret, ingress.SystemNamespace, "")) > 0 {
			t.Error("the zone or its Secret outlived the records")
		}
	})
}

func TestClustersThatMarkTogetherAgree(t *testing.T) {
	run(t, func(c *cluster) {
		other := newCluster(c.T.(*testing.T), c.dns, "a", 10)
		c.dns.SetHook(func(context.Context, string, *dnsprovider.Change) error { time.Sleep(time.Second); return nil })
		go other.serve(shop)
		c.serve(shop)
		time.Sleep(5 * time.Minute)
		if markers := c.dns.Values(shop, dnsprovider.TXT); !slices.Equal(markers, []string{"skein-cluster=a"}) {
			t.Errorf("the name has the markers %v", markers)
		}
		c.want(shop, 11, 12, 13)
	})
}

func TestRestoredClusterTakesOverOnlyOnRequest(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		restored := newCluster(c.T.(*testing.T), c.dns, "a", 10)
		restored.request(func(s *dnszone.Spec) { s.Paused = true })
		changes := len(c.dns.Changes())
		restored.serve(shop, "new.example.com")
		time.Sleep(time.Hour)
		if len(c.dns.Changes()) > changes {
			t.Fatalf("the paused cluster made the changes %v", c.dns.Changes()[changes:])
		}
		restored.wantProblem(shop, "paused")

		restored.request(takeOver)
		c.fail("n2")
		time.Sleep(2 * time.Hour)
		c.want(shop, 11, 12, 13)
		c.wantProblem(shop, "another cluster")

		c.request(takeOver)
		restored.stop()
		restored.start()
		time.Sleep(2 * time.Hour)
		c.want(shop, 1, 3)
	})
}

func TestDrainedNodeLeavesOneTTLAhead(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		departure := func(node string) zones.Departure { return zones.DepartureOf(c.Store, node, time.Now()) }
		c.Drain("n2", time.Hour, false)
		settle()
		c.want(shop, 1, 3)
		time.Sleep(59 * time.Second)
		if !departure("n2").Waits(59 * time.Second) {
			t.Errorf("before the TTL has passed: %+v", departure("n2"))
		}

		time.Sleep(2 * time.Second)
		if departure("n2") != (zones.Departure{}) {
			t.Errorf("after the TTL: %+v", departure("n2"))
		}

		c.dns.Fail(errors.New("status 503"))
		c.Drain("n3", time.Hour, false)
		settle()
		if d := departure("n3"); !d.Waits(time.Second) || d.Waits(time.Minute) || !strings.Contains(d.Warning, "still in DNS zone") {
			t.Errorf("while the provider is down: %+v", d)
		}
		c.dns.Fail(nil)
		c.Drain("n1", time.Hour, false)
		time.Sleep(time.Minute)
		if d := departure("n1"); d.Waits(0) || !strings.Contains(d.Warning, "no other node") {
			t.Errorf("for the last node: %+v", d)
		}
	})
}

func TestErrorAboutOneNameAffectsOnlyThatName(t *testing.T) {
	const bad = "bad.example.com"
	for problem, err := range map[string]error{
		"refuses to change":        dnsprovider.ErrRefused,
		"delegated to zone " + bad: &dnsprovider.DelegatedError{Zone: bad},
	} {
		t.Run(problem, func(t *testing.T) {
			run(t, func(c *cluster) {
				c.serve(shop)
				c.failName(bad, err)
				c.serve(bad)
				c.request(func(*dnszone.Spec) {})
				if z := c.zone(); z.Status.Error != "" || z.Status.Rejected || z.Status.Revision != z.Spec.Revision {
					t.Errorf("the status is %+v, want a zone that works and is checked", z.Status)
				}

				c.fail("n2")
				c.want(shop, 1, 3)
				c.wantProblem(shop, "")
				c.wantProblem(bad, problem)
				if calls := c.callsDuring(time.Hour); calls > 20 {
					t.Errorf("the controller made %d calls", calls)
				}

				c.dns.SetHook(nil)
				time.Sleep(5 * time.Minute)
				c.want(bad, 1, 3)
				c.wantProblem(bad, "")
			})
		})
	}
}

func TestRejectionOfOneNameDoesNotDelayFailover(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.failName("bad.example.com", dnsprovider.ErrUnauthorized)
		c.serve("bad.example.com")
		c.fail("n2")
		c.want(shop, 1, 3)
	})
}

func TestHangingNameDoesNotDelayFailover(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.dns.SetHook(func(ctx context.Context, name string, _ *dnsprovider.Change) error {
			if name != shop {
				<-ctx.Done()
			}
			return nil
		})
		c.serve("bad.example.com")
		time.Sleep(90 * time.Second) // into the second attempt

		c.fail("n2")
		c.want(shop, 1, 3)
	})
}

func TestRefusedRemovalIsRetried(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.failName(shop, dnsprovider.ErrRefused)
		c.unserve(shop)
		time.Sleep(time.Hour)
		c.want(shop, 1, 2, 3)

		c.dns.SetHook(nil)
		time.Sleep(5 * time.Minute)
		c.want(shop)
	})
}

func TestDelegatedNameIsNotPublishedAndCanBeRemoved(t *testing.T) {
	run(t, func(c *cluster) {
		c.serve(shop)
		c.failName(shop, &dnsprovider.DelegatedError{Zone: shop})
		time.Sleep(31 * time.Minute)
		if n := zones.Stored(c.zone(), shop); len(n.Addresses) > 0 {
			t.Errorf("the status has %+v, want no addresses", n)
		}

		c.request(func(s *dnszone.Spec) { s.Deleting = true })
		if z := c.zone(); z != nil {
			t.Errorf("the zone remains with the status %+v", z.Status)
		}
	})
}

func TestAliasOfOwnNameIsNoProblem(t *testing.T) {
	run(t, func(c *cluster) {
		const www, loop = "www.example.com", "loop.example.com"
		c.dns.Set(www, dnsprovider.CNAME, time.Hour, zone)
		c.dns.Set(shop, dnsprovider.CNAME, time.Hour, www)
		c.dns.Set(loop, dnsprovider.CNAME, time.Hour, loop)
		c.serve(zone, www, shop, loop)
		c.wantProblem(www, "")
		c.wantProblem(shop, "")
		c.wantProblem(loop, "CNAME record")

		c.unserve(zone)
		settle()
		c.wantProblem(www, "CNAME record for example.com")
	})
}
