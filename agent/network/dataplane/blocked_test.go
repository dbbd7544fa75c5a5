package dataplane

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// closureUID is the UID that the fixture gives to the Closure.
const closureUID = "default/" + release.ProjectHistory

func servicePod(name, service string) *corev1.Pod {
	pod := projectPod(name)
	pod.Labels[labelService] = service
	return pod
}

// putNeighbors stores the project's Service web at 10.96.0.7 with a Pod at 10.64.1.1, and the Service db of
// the project shared at 10.96.0.8.
func (w *fixture) putNeighbors() {
	own := web()
	own.Labels = map[string]string{release.LabelProject: "default"}

	db := web()
	db.Namespace = "shared"
	db.Labels = map[string]string{release.LabelProject: "shared"}
	db.Spec.Selector[labelService] = "db"
	db.Spec.ClusterIP = "10.96.0.8"
	db.Spec.Ports[0].NodePort = 30081
	w.put(own, db, slice(testEndpoint{addr: "10.64.1.1", node: "n2", unready: true}))
	synctest.Wait()
}

func (w *fixture) expectCounts(want string) {
	w.Helper()
	w.expectEqual("blocked attempts, and whether they are partial", want, func() any { return fmt.Sprint(w.dp.Blocked("default", closureUID)) })
}

func TestBlockedAttemptsOutliveTheirPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.putNeighbors()
		w.put(closureAt(release.StageClosed))
		addr := netip.MustParseAddr("10.64.0.1")

		job := servicePod("job-1", "job")
		w.startPod(job, addr.String())
		w.names.Lookup(addr, "example.com")
		w.table.Dial(addr, netip.MustParseAddrPort("10.96.0.8:80"))
		w.endPod(job)

		worker := servicePod("worker-1", "worker")
		w.startPod(worker, addr.String())
		w.table.Dial(addr, netip.MustParseAddrPort("192.0.2.1:30081"))
		w.table.Dial(addr, netip.MustParseAddrPort("192.0.2.9:25"))
		w.expectCounts("map[job:map[db:80 in project shared:1 example.com:1] worker:map[192.0.2.9:25:1 db:30081 in project shared:1]] false")

		// The deleted Pod still runs in the next trial.
		w.remove(worker)
		w.remove(closureAt(""))
		synctest.Wait()
		w.put(closureAt(release.StageClosed))
		synctest.Wait()
		w.names.Lookup(addr, "example.com")
		w.expectCounts("map[] false")
	})
}

func TestMembersAreNotBlockedServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.putNeighbors()
		w.put(closureAt(release.StageHolding, "10.64.1.2"))
		synctest.Wait()
		w.put(closureAt(release.StageClosed))
		w.startPod(servicePod("worker-1", "worker"), "10.64.0.1")

		const endpoint, former, unlisted = "10.64.1.1:80", "10.64.1.2:80", "10.64.1.3:80"
		for _, to := range []string{endpoint, former, unlisted} {
			w.table.Dial(netip.MustParseAddr("10.64.0.1"), netip.MustParseAddrPort(to))
		}
		w.expectCounts("map[worker:map[10.64.1.3:80:1]] false")
		w.put(closureAt(release.StageClosed, "10.64.1.3"))
		w.expectCounts("map[] false")
	})
}

func TestBlockedServersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(closureAt(release.StageClosed))
		w.startPod(servicePod("worker-1", "worker"), "10.64.0.1")
		for i := range maxServers + 10 {
			w.names.Lookup(netip.MustParseAddr("10.64.0.1"), fmt.Sprint(i, ".example.com"))
		}

		counts, _ := w.dp.Blocked("default", closureUID)
		if got := counts["worker"]; len(got) != maxServers+1 || got[otherServers] != 10 {
			t.Errorf("got %v, want %d names and 10 other attempts", got, maxServers)
		}
	})
}

func TestLostCountsArePartial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		w.table.LoseBlocked() // before the trial
		w.put(closureAt(release.StageClosed))
		w.startPod(servicePod("worker-1", "worker"), "10.64.0.1")
		w.expectCounts("map[] false")

		w.table.LoseBlocked()
		w.expectCounts("map[] true")
		w.expectCounts("map[] true")

		restarted := newFixtureWithStore(t, w.store, w.index)
		restarted.expectCounts("map[] true")
	})
}

func TestContacts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.putNeighbors()
		w.startPod(servicePod("app-1", "app"), "10.64.0.1")

		at := netip.MustParseAddrPort
		flow := func(client, dialed, server string) loadbalancer.Flow {
			return loadbalancer.Flow{Protocol: loadbalancer.TCP, Client: at(client), SeenAs: at(client), Dialed: at(dialed), Server: at(server)}
		}
		hairpin := flow("10.64.0.1:1", "10.96.0.9:82", "10.64.0.1:82")
		hairpin.SeenAs = at("10.96.0.9:1")
		w.table.SetFlows(
			hairpin,
			flow("192.0.2.9:2", "192.0.2.1:8080", "10.64.0.1:80"),
			flow("10.64.0.1:3", "10.96.0.8:80", "10.64.1.8:8080"),
			flow("10.64.0.1:4", "10.96.0.7:80", "10.64.1.1:8080"),
			flow("10.64.0.1:5", "192.0.2.9:443", "192.0.2.9:443"),
		)
		w.dp.cfg.Sockets = func(string) (incoming, outgoing []network.Connection, _ error) {
			incoming = []network.Connection{
				{Local: at("10.64.0.1:81"), Remote: at("10.64.1.1:6")}, // not tracked
				{Local: hairpin.Server, Remote: hairpin.SeenAs},
				{Local: at("10.64.0.1:83"), Remote: at("10.64.0.1:7")}, // a probe
				{Local: at("127.0.0.1:84"), Remote: at("127.0.0.1:8")},
			}
			return incoming, []network.Connection{{Local: at("10.64.0.1:9"), Remote: at("192.0.2.1:30081")}}, nil
		}

		const want = "map[app:{[80 81] [db:30081 in project shared db:80 in project shared]}] <nil>"
		if got := fmt.Sprint(w.dp.Contacts("default")); got != want {
			t.Errorf("Contacts() = %s, want %s", got, want)
		}
	})
}
