package dockerguard

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/network"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

var sealed = composenet.Docker{
	Name: "sealed", Node: "n1", Subnet: netip.MustParsePrefix("172.20.0.0/16"), Gateway: netip.MustParseAddr("172.20.0.1"), Internal: true,
	Options: map[string]string{"com.docker.network.driver.mtu": "1400"}, Labels: map[string]string{dockerengine.LabelProject: "shop"},
}

func (w *world) SetBootAddresses(addresses []netip.Addr) error {
	w.bootAddresses.Store(&addresses)
	return nil
}

func (w *world) put(obj object.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()

	obj.SetUID("uid")
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		err = w.store.Apply(w.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		w.Error(err)
	}
}

// addNetworks stores the networks of two engines. The project in the namespace uses "sealed" and "far".
func (w *world) addNetworks(namespace string, origin *composenet.Origin) {
	bridge := composenet.Docker{Name: "bridge", Node: "n1", Subnet: netip.MustParsePrefix("172.17.0.0/16"), Gateway: netip.MustParseAddr("172.17.0.1")}
	for _, d := range []composenet.Docker{sealed, bridge, {Name: "unused", Node: "n1"}, {Name: "far", Node: "n2"}} {
		w.put(&projectnetwork.DockerNetwork{ObjectMeta: metav1.ObjectMeta{Name: d.ObjectName()}, Spec: d})
	}
	w.put(&projectnetwork.ProjectNetwork{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: composenet.ProjectName},
		Spec:       composenet.ProjectSpec{Origin: origin, Networks: []composenet.Network{{Name: "far"}, {Name: "sealed"}}},
	})
}

func (w *world) expectNetworks(want ...composenet.Docker) {
	w.Helper()
	synctest.Wait()
	client := w.engine.Client()
	defer client.Close()

	networks, err := client.Networks(w.Context())
	var got []composenet.Docker
	for _, n := range networks {
		got = append(got, dockerengine.DescribeNetwork(n, "n1"))
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		w.Errorf("Docker has the networks %+v, %v; want %+v", got, err, want)
	}
}

func (w *world) expectBootAddresses(want ...string) {
	w.Helper()
	var got []string
	for _, addr := range *w.bootAddresses.Load() {
		got = append(got, addr.String())
	}
	if !slices.Equal(got, want) {
		w.Errorf("the addresses at boot are %q, want %q", got, want)
	}
}

func TestNetworksAreKeptUntilTheProjectReturns(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addNetworks("shop", &composenet.Origin{Node: "n1"})
		w.setPhase(dockerproject.Moved)
		w.start()
		w.expectNetworks(sealed) // it was deleted while the agent was down
		w.expectBootAddresses("172.17.0.1", "172.20.0.1")

		w.engine.PruneNetworks()
		w.expectNetworks(sealed)

		w.setPhase(dockerproject.Returned)
		w.engine.PruneNetworks()
		w.expectNetworks()
		w.expectBootAddresses()
	})
}

func TestNetworkIsKeptForAProjectThatDidNotMove(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.addNetworks("blog", nil)
		w.expectNetworks(sealed)
		w.expectBootAddresses("172.20.0.1")
	})
}

func TestNetworkIsCreatedOnceItsSubnetIsFree(t *testing.T) {
	inWorld(t, func(w *world) {
		w.engine.Intercept(func(call string) error {
			if call == "create-network sealed" {
				return errors.New("Pool overlaps with other one on this address space")
			}
			return nil
		})
		w.addNetworks("blog", nil)
		w.start()
		w.expectNetworks()

		w.engine.Intercept(nil)
		pass(resync)
		w.expectNetworks(sealed)
	})
}

func TestSubnetOfAnotherNetworkIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		var other dockerengine.Network
		other.Name = "public"
		other.IPAM.Config = []network.IPAMConfig{{Subnet: sealed.Subnet}}
		w.engine.AddNetwork(other)
		w.engine.Intercept(func(call string) error {
			if call == "create-network sealed" {
				return errors.New("Pool overlaps with other one on this address space")
			}
			return nil
		})

		w.addNetworks("blog", nil)
		w.start()
		pass(resync)
		if got := w.taken.Load(); got != "sealed" {
			t.Errorf("the taken subnets are %q, want that of sealed", got)
		}

		w.engine.Intercept(nil)
		w.engine.PruneNetworks()
		pass(resync)
		if got := w.taken.Load(); got != "" {
			t.Errorf("the taken subnets are %q after the other network is deleted", got)
		}
	})
}

func TestBootUnit(t *testing.T) {
	t.Parallel()
	unit := BootUnit{Dir: t.TempDir(), DataDir: "/var/lib/skein"}
	link := filepath.Join(unit.Dir, "sysinit.target.wants", bootUnitName)
	set := func(u BootUnit, addresses ...netip.Addr) string {
		t.Helper()
		if err := u.SetBootAddresses(addresses); err != nil {
			t.Fatal(err)
		}
		text, _ := os.ReadFile(link) // empty without the unit
		return string(text)
	}

	set(unit, netip.MustParseAddr("172.17.0.1"))
	text := set(unit, sealed.Gateway)
	if strings.Contains(text, "172.17.0.1") || !strings.Contains(text, "ExecStart=ip address replace 172.20.0.1/32 dev lo scope host label lo:skein\n") {
		t.Errorf("the unit is\n%s", text)
	}
	if set(BootUnit{Dir: unit.Dir, DataDir: "/tmp/lab"}) != text {
		t.Error("another agent has removed the unit")
	}

	set(unit)
	if left, _ := filepath.Glob(filepath.Join(unit.Dir, "*", "*")); len(left) > 0 || set(unit) != "" {
		t.Errorf("the removal has left %q", left)
	}
}
