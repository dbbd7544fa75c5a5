package connect_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const serviceAt = "{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {clusterIP: %q, ports: [{port: 80}]}}"

func TestAddressesAreCheckedAgainstTheClustersRanges(t *testing.T) {
	const (
		pool      = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: %s}, spec: {addresses: [%s]}}"
		endpoints = "{apiVersion: v1, kind: Endpoints, metadata: {name: %s}, subsets: [{notReadyAddresses: [{ip: %s}], ports: [{port: 80}]}]}"
		slice     = "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s, labels: {kubernetes.io/service-name: db}}, endpoints: [{addresses: [%s]}], ports: [{port: 80}]}"
		compose   = `{apiVersion: v1, kind: Service, spec: {selector: {a: b}}, metadata: {name: %s, annotations: {skein.dev/all-ports: "true", ` +
			`compose.skein.dev/names: net/web, compose.skein.dev/addresses: net/%s}}}`
	)
	w := apitest.New(t)
	w.UseRanges("172.24.0.0/16", "172.28.5.0/24")
	for i, tt := range []struct{ manifest, addr, wantErr string }{
		{serviceAt, "172.28.5.7", ""},
		{serviceAt, "10.96.0.7", `:1: service "o1": spec.clusterIP: "10.96.0.7" is not an address in 172.28.5.0/24`},
		{serviceAt, "172.28.5.0", "is not an address in"},
		{pool, "10.96.1.1-9", ""},
		{pool, "172.24.3.1-9", "172.24.3.1 is in the Pod range"},
		{pool, "172.28.4.0/22", "172.28.5.0 is in the cluster's internal Service range"},
		{endpoints, "10.96.5.5", ""},
		{endpoints, "10.70.0.5", ""},
		{endpoints, "172.28.5.7", "is in the Service range"},
		{endpoints, "172.24.0.7", "no Pod in namespace default has that address"},
		{slice, "172.28.5.7", "is in the Service range"},
		{compose, "10.70.0.6", ""},
		{compose, "172.24.0.6", "is reserved for the cluster's Pods and Services"},
	} {
		manifest := fmt.Sprintf(tt.manifest, fmt.Sprint("o", i), tt.addr)
		if _, err := w.Apply(manifest); (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("%s: got %v, want %q", manifest, err, tt.wantErr)
		}
	}
}

func TestSmallServiceRangeIsUsedUp(t *testing.T) {
	w := apitest.New(t)
	w.UseRanges("172.24.0.0/16", "172.28.5.0/24")
	var manifests []string
	for i := range 253 {
		manifests = append(manifests, fmt.Sprintf(serviceAt, fmt.Sprint("s", i), ""))
	}
	w.MustApply(strings.Join(manifests, "\n---\n"))
	for _, s := range w.Services() {
		if b := netip.MustParseAddr(s.Spec.ClusterIP).As4(); [3]byte(b[:]) != [3]byte{172, 28, 5} || b[3] < 2 || b[3] == 255 {
			t.Errorf("%s has the address %s, want one from 172.28.5.2 to 172.28.5.254", s.Name, s.Spec.ClusterIP)
		}
	}
	if _, err := w.Apply(fmt.Sprintf(serviceAt, "more", "")); err == nil || !strings.Contains(err.Error(), "no free address in 172.28.5.0/24") {
		t.Errorf("one more Service: got %v, want no free address", err)
	}
}

func TestRestoreKeepsClusterIPsOnlyInTheSameRange(t *testing.T) {
	w := apitest.New(t)
	w.UseRanges("172.24.0.0/16", "172.28.5.0/24")
	w.MustApply(fmt.Sprintf(serviceAt, "web", "172.28.5.7"))
	snapshot := w.SaveSnapshot()
	for services, want := range map[string]string{"172.28.5.0/24": "172.28.5.7", "10.96.0.0/16": "10.96."} {
		other := apitest.Start(t)
		other.UseRanges("172.24.0.0/16", services)
		for pass := range 2 { // a restore can be repeated
			res, err := other.RestoreSnapshot(snapshot, &skeinv1.RestoreSnapshotRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if got := other.Services()[0].Spec.ClusterIP; !strings.HasPrefix(got, want) {
				t.Errorf("restored into %s: cluster IP %s, want %s", services, got, want)
			}
			if warned := strings.Contains(res.String(), "cannot keep cluster IP 172.28.5.7"); warned != (pass == 0 && want == "10.96.") {
				t.Errorf("restored into %s, pass %d: warned = %t in %s", services, pass, warned, res)
			}
		}
	}
}
