package connect_test

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestServiceAddressesAndPortsAreUnique(t *testing.T) {
	w := apitest.New(t)
	both := apitest.NodePortService("one", "") + "---\n" + apitest.NodePortService("two", "")
	w.MustApply(both)
	var calls sync.WaitGroup
	for i := range 20 {
		calls.Go(func() {
			if _, err := w.Apply(apitest.NodePortService(fmt.Sprint("s", i), "")); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	seen := map[string]string{}
	before := map[string]string{}
	for _, s := range w.Services() {
		addr, err := netip.ParseAddr(s.Spec.ClusterIP)
		if err != nil || !netip.MustParsePrefix("10.96.0.0/16").Contains(addr) || len(s.Spec.ClusterIPs) != 1 {
			t.Errorf("%s has the address %q, want exactly one address in the Service range", s.Name, s.Spec.ClusterIP)
		}
		keys := []string{s.Spec.ClusterIP}
		for _, p := range s.Spec.Ports {
			if p.NodePort < object.NodePortFirst || p.NodePort > object.NodePortLast {
				t.Errorf("%s has the node port %d, want one in the node port range", s.Name, p.NodePort)
			}
			keys = append(keys, fmt.Sprintf("%d/%s", p.NodePort, p.Protocol))
		}
		before[s.Name] = fmt.Sprint(keys)
		for _, key := range keys {
			if other := seen[key]; other != "" {
				t.Errorf("%s is used by both %s and %s", key, other, s.Name)
			}
			seen[key] = s.Name
		}
	}
	if len(before) != 22 {
		t.Fatalf("got %d Services, want 22", len(before))
	}
	w.MustApply(both) // allocated values must not change
	for _, s := range w.Services() {
		keys := []string{s.Spec.ClusterIP, fmt.Sprintf("%d/%s", s.Spec.Ports[0].NodePort, "TCP"), fmt.Sprintf("%d/%s", s.Spec.Ports[1].NodePort, "UDP")}
		if before[s.Name] != fmt.Sprint(keys) {
			t.Errorf("reapplying changed the address and ports of %s from %s to %v", s.Name, before[s.Name], keys)
		}
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "one"})
	one, err := object.Decode[corev1.Service](row)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Apply(apitest.NodePortService("thief", ", clusterIP: "+one.Spec.ClusterIP)); err == nil || !strings.Contains(err.Error(), "is already used by service default/one") {
		t.Errorf("Apply() with an address in use = %v, want an error that names its Service", err)
	}
}

func TestNodePortCannotBeAgentPort(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"n2", "n3"} {
		w.Put(peer.NewNode(name, name, netip.MustParseAddrPort("192.0.2.9:30021"), name, time.Now()))
	}
	manifest := "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30021}]}}"
	if _, err := w.Apply(manifest); err == nil || !strings.Contains(err.Error(), "node port 30021/TCP is already used by node n2") {
		t.Errorf("Apply() with an agent's port = %v, want an error that names node n2", err)
	}
	for _, name := range []string{"n2", "n3"} {
		deleteByPrefix(w, object.KindNode, name)
		if _, err := w.Apply(manifest); (err == nil) != (name == "n3") {
			t.Errorf("Apply() after %s was removed = %v, want success only once both nodes are removed", name, err)
		}
	}
}
