package compose

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/internal/project/composenet"
)

var (
	addrOf     = netip.MustParseAddr
	prefixOf   = netip.MustParsePrefix
	equateNets = cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})
)

// networkOptions returns the options for the project shop. stored is nil for a cluster without isolation.
func networkOptions(text string, stored *StoredNetwork) Options {
	return Options{
		Name: "shop", Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(text)},
		Stored: func(context.Context, string) (*Stored, error) { return &Stored{Network: stored}, nil },
	}
}

func mustConvert(t *testing.T, options Options) *Manifest {
	t.Helper()
	m, err := Convert(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func namesOfKind(m *Manifest, kind string) (names []string) {
	for _, o := range m.Objects {
		if o.Fields["kind"] == kind {
			names = append(names, o.Name())
		}
	}
	return names
}

// publishedOn lists the addresses on which a project's ports open.
func publishedOn(m *Manifest) string {
	var list []string
	for _, p := range m.Published {
		list = append(list, netip.AddrPortFrom(p.Addr, uint16(p.Port)).String())
	}
	slices.Sort(list)
	return strings.Join(slices.Compact(list), " ")
}

func serviceAnnotation(m *Manifest, name, key string) string {
	i := slices.IndexFunc(m.Objects, func(o Object) bool { return o.ref() == "service/"+name })
	if i < 0 {
		return ""
	}
	value, _ := nestedObject(m.Objects[i].Fields, "metadata", "annotations")[key].(string)
	return value
}

const tieredFile = `services:
  web:
    image: web
    ports: ["80:80", "[::]:81:81", "[::1]:82:82", "127.0.0.1:83:83", "84"]
    networks: [front, back, local]
    extra_hosts: ["host.docker.internal:host-gateway", "db.host:host-gateway"]
    labels: {skein.dev/host: shop.test}
  db:
    image: db
    ports: ["5432:5432", "127.0.0.1:5433:5432"]
    networks: {back: {ipv4_address: 172.30.0.9}}
  vault: {image: vault, ports: ["8200:8200"], networks: [sealed]}
  batch: {image: batch, network_mode: none}
  old: {image: old, network_mode: bridge, ports: ["90:90"]}
networks:
  front: {}
  back: {internal: true, ipam: {config: [{subnet: 172.30.0.0/24}]}}
  local: {external: true}
  sealed: {external: true}
`

var hostNetworks = []composenet.Docker{
	{Name: "bridge", Node: "n1", Subnet: prefixOf("172.17.0.0/16"), Gateway: addrOf("172.17.0.1"), HostIP: addrOf("127.0.0.1")},
	{Name: "local", Node: "n1", Subnet: prefixOf("172.18.0.0/16"), Gateway: addrOf("172.18.0.1"), HostIP: addrOf("127.0.0.1")},
	{Name: "sealed", Node: "n1", Subnet: prefixOf("172.19.0.0/16"), Gateway: addrOf("172.19.0.1"), Internal: true},
}

func TestIsolationOfAnExistingProjectRestartsNothing(t *testing.T) {
	t.Parallel()
	before := mustConvert(t, networkOptions(tieredFile, nil))

	for _, answer := range []*bool{nil, new(true), new(false)} {
		options := networkOptions(tieredFile, &StoredNetwork{HasWorkloads: true, Docker: hostNetworks})
		options.IPv6 = answer
		after := mustConvert(t, options)

		if diff := cmp.Diff(workloadFields(before), workloadFields(after)); diff != "" {
			t.Errorf("the workloads have changed (-before +after):\n%s", diff)
		}
		if n := after.Network; !n.Isolates || !n.Spec.Isolated || !n.Spec.ClusterAddresses || n.Spec.IPv6 != answer {
			t.Errorf("network = %+v, want an isolated one with cluster addresses and the owner's answer", n)
		}
		notes := formatNotes("warning", after.Warnings)
		for _, want := range []string{"network local used only 127.0.0.1", "network bridge used only", "the network sealed was internal in Docker"} {
			if !strings.Contains(notes, want) {
				t.Errorf("no warning contains %q:\n%s", want, notes)
			}
		}
	}
}

func TestIsolationReplacesTheIngressPolicies(t *testing.T) {
	t.Parallel()
	before := mustConvert(t, networkOptions(tieredFile, nil))
	after := mustConvert(t, networkOptions(tieredFile, &StoredNetwork{HasWorkloads: true}))

	if diff := cmp.Diff([]string{"batch-closed", "batch-closed-run", "db-internal", "db-internal-run"}, namesOfKind(after, "NetworkPolicy")); diff != "" {
		t.Errorf("policies (-want +got):\n%s", diff)
	}
	for _, name := range slices.Concat(namesOfKind(before, "NetworkPolicy"), namesOfKind(after, "NetworkPolicy")) {
		if !after.BelongsToService("networkpolicy", name) {
			t.Errorf("an apply would leave the policy %s behind", name)
		}
	}
	if slices.Contains(namesOfKind(after, "Service"), "db-published") || !slices.Contains(after.Network.SealedServices, "db-published") {
		t.Errorf("the port of db stays published, or is not deleted first: %v", after.Network.SealedServices)
	}
}

func TestRunDoesNotIsolateAnExistingProject(t *testing.T) {
	t.Parallel()
	options := networkOptions(tieredFile, &StoredNetwork{HasWorkloads: true})
	options.Service = "web"
	if m := mustConvert(t, options); m.Network != nil || !slices.Contains(namesOfKind(m, "NetworkPolicy"), "network-back") {
		t.Errorf("network = %+v, policies = %v; want those of a project without isolation", m.Network, namesOfKind(m, "NetworkPolicy"))
	}
}

func TestNewProjectGetsTheFactsOfDockersNetworks(t *testing.T) {
	t.Parallel()
	m := mustConvert(t, networkOptions(tieredFile, &StoredNetwork{Docker: hostNetworks}))

	want := composenet.ProjectSpec{Isolated: true, IPv6: new(true), Networks: []composenet.Network{
		{Name: "local", Subnet: prefixOf("172.18.0.0/16"), Gateway: addrOf("172.18.0.1")},
		{Name: "sealed", Subnet: prefixOf("172.19.0.0/16"), Gateway: addrOf("172.19.0.1")},
		{Name: "shop_back", Subnet: prefixOf("172.30.0.0/24"), Gateway: addrOf("172.30.0.1"), Addresses: map[string]netip.Addr{"db": addrOf("172.30.0.9")}},
		{Name: "shop_default-bridge"},
		{Name: "shop_front"},
	}}
	if diff := cmp.Diff(want, m.Network.Spec, equateNets); diff != "" {
		t.Errorf("spec (-want +got):\n%s", diff)
	}
	if got, want := publishedOn(m), "127.0.0.1:80 127.0.0.1:83 127.0.0.1:90 [::1]:82 [::]:81"; got != want {
		t.Errorf("published on %s, want %s", got, want)
	}
	if !slices.Contains(namesOfKind(m, "NetworkPolicy"), "vault-internal") {
		t.Error("vault may connect to the outside")
	}

	again := mustConvert(t, networkOptions(tieredFile, &StoredNetwork{Spec: m.Network.Spec, Docker: hostNetworks}))
	if !m.Network.Changed || again.Network.Changed {
		t.Errorf("Changed = %v, then %v; want true, then false", m.Network.Changed, again.Network.Changed)
	}
}

func TestNetworkThatDecidesAPortsAddress(t *testing.T) {
	t.Parallel()
	const networks = `
networks:
  a: {name: a}
  inner: {name: a-inner, internal: true}
  local: {external: true}
  own: {name: m, driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.2}}
  z: {name: z}
  dual: {name: zz, enable_ipv6: true}
`
	for attached, want := range map[string]string{
		"[local]":                            "127.0.0.1:80",
		"[own]":                              "127.0.0.2:80",
		"[local, z]":                         "127.0.0.1:80",
		"[local, a]":                         "0.0.0.0:80 [::]:80",
		"[local, inner]":                     "127.0.0.1:80",
		"[local, dual]":                      "0.0.0.0:80 [::]:80",
		"{local: {gw_priority: 1}, a: null}": "127.0.0.1:80",
		"[inner]":                            "",
	} {
		text := "services: {web: {image: web, ports: ['80:80'], networks: " + attached + "}}" + networks
		if got := publishedOn(mustConvert(t, networkOptions(text, &StoredNetwork{Docker: hostNetworks}))); got != want {
			t.Errorf("networks %s: published on %q, want %q", attached, got, want)
		}
	}
}

func TestPortsOverIPv6(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ ports, bindings, only, warning string }{
		{ports: `"80:8080", "53:53/udp"`, bindings: "[::]:80/TCP,[::]:53/UDP"},
		{ports: `"0.0.0.0:5432:5432"`},
		{ports: `"127.0.0.1:80:80"`},
		{ports: `"[::]:80:80"`, bindings: "[::]:80/TCP", only: "tcp-80"},
		{ports: `"[::]:80:80", "0.0.0.0:80:80"`, bindings: "[::]:80/TCP"},
		{ports: `"[2001:db8::1]:80:80"`, bindings: "[2001:db8::1]:80/TCP", only: "tcp-80"},
		{ports: `"[::1]:80:80", "127.0.0.1:80:80"`, bindings: "[::1]:80/TCP"},
		{ports: `"[::1]:80:81", "0.0.0.0:80:80"`, warning: "port 80 is not published on ::1"},
		{ports: `"[::]::80"`, warning: "IPv6 requires an explicit host port"},
	} {
		m := mustConvert(t, networkOptions("services: {web: {image: web, ports: ["+test.ports+"]}}", &StoredNetwork{}))
		bindings := serviceAnnotation(m, "web", composenet.AnnotationIPv6Ports)
		only := serviceAnnotation(m, "web-published", composenet.AnnotationIPv6Only)
		if bindings != test.bindings || only != test.only {
			t.Errorf("%s: IPv6 ports %q, only %q; want %q, %q", test.ports, bindings, only, test.bindings, test.only)
		}
		if notes := formatNotes("warning", m.Warnings); !strings.Contains(notes, test.warning) || (notes == "") != (test.warning == "") {
			t.Errorf("%s: warnings %q, want %q", test.ports, notes, test.warning)
		}
	}
}

func TestExistingProjectIsOnlyOfferedIPv6(t *testing.T) {
	t.Parallel()
	const text = `services: {web: {image: web, ports: ["80:80", "[::]:81:81", "0.0.0.0:82:82"]}}`
	m := mustConvert(t, networkOptions(text, &StoredNetwork{HasWorkloads: true}))

	if got, want := publishedOn(m), "0.0.0.0:80 0.0.0.0:81 0.0.0.0:82"; got != want {
		t.Errorf("published on %s, want %s", got, want)
	}
	want := []string{"[::]:80/tcp of web", "[::]:81/tcp of web (which then closes over IPv4)"}
	if diff := cmp.Diff(want, m.Network.IPv6Offer); diff != "" {
		t.Errorf("offer (-want +got):\n%s", diff)
	}
}

func movedShop() *StoredNetwork {
	return &StoredNetwork{
		Docker: append([]composenet.Docker{{Name: "shop_default", Node: "n1", Subnet: prefixOf("172.20.0.0/16"), Gateway: addrOf("172.20.0.1")}}, hostNetworks...),
		Spec: composenet.ProjectSpec{
			Isolated: true, IPv6: new(false), Origin: &composenet.Origin{Node: "n1", HostGateway: addrOf("172.17.0.1"), Relayed: true},
			Networks: []composenet.Network{{Name: "shop_default", Addresses: map[string]netip.Addr{
				"web": addrOf("172.20.0.2"), "db": addrOf("172.20.0.3"), "tools": addrOf("172.20.0.4"), "removed": addrOf("172.20.0.5"),
			}}},
		},
	}
}

func TestApplyKeepsWhatTheMoveHasStored(t *testing.T) {
	t.Parallel()
	const text = `services:
  web: {image: web}
  db: {image: db}
  dns: {image: dns, networks: {default: {ipv4_address: 172.20.0.3}}}
  tools: {image: tools, profiles: [debug]}
`
	want := movedShop().Spec
	want.Networks = []composenet.Network{{
		Name: "shop_default", Subnet: prefixOf("172.20.0.0/16"), Gateway: addrOf("172.20.0.1"),
		Addresses: map[string]netip.Addr{"web": addrOf("172.20.0.2"), "dns": addrOf("172.20.0.3"), "tools": addrOf("172.20.0.4")},
	}}
	m := mustConvert(t, networkOptions(text, movedShop()))
	if diff := cmp.Diff(want, m.Network.Spec, equateNets); diff != "" {
		t.Errorf("spec (-want +got):\n%s", diff)
	}
	if len(m.Warnings) > 0 {
		t.Errorf("warnings: %v", m.Warnings)
	}
}

func TestPreviewGetsTheSubnetsOfItsSource(t *testing.T) {
	t.Parallel()
	convert := func(stored *StoredNetwork) *ProjectNetwork {
		options := networkOptions("services: {web: {image: web}}", nil)
		options.Stored = func(context.Context, string) (*Stored, error) {
			return &Stored{Network: stored, Discovery: Discovery{Preview: true}}, nil
		}
		return mustConvert(t, options).Network
	}

	source := composenet.Network{Name: "my_shop_default", Subnet: prefixOf("172.20.0.0/16"), Gateway: addrOf("172.20.0.1")}
	first := convert(&StoredNetwork{Source: "my-shop", SourceNetworks: []composenet.Network{source}})
	if got := first.Spec.Network("shop_default"); got.Subnet != source.Subnet || got.Gateway != source.Gateway {
		t.Errorf("network = %+v, want the subnet of %+v", got, source)
	}
	if later := convert(&StoredNetwork{Spec: first.Spec}); later.Changed {
		t.Errorf("an apply without --data-from changes the network to %+v", later.Spec)
	}
}

func TestInvalidSubnetsAreRefused(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ attached, a, want string }{
		{"[a, local]", "{ipam: {config: [{subnet: 172.18.5.0/24}]}}", "networks a (172.18.5.0/24) and local (172.18.0.0/16), whose subnets overlap"},
		{"[a]", "{ipam: {config: [{subnet: 172.30.0.0}]}}", "is not a range"},
		{"[a]", "{ipam: {config: [{subnet: 172.30.0.0/24, gateway: 172.31.0.1}]}}", "does not contain the gateway 172.31.0.1"},
		{"{a: {ipv4_address: 172.30.0.1}}", "{ipam: {config: [{subnet: 172.30.0.0/24}]}}", "is the gateway"},
		{"{a: {ipv4_address: 172.31.0.5}}", "{ipam: {config: [{subnet: 172.30.0.0/24}]}}", "is outside the subnet 172.30.0.0/24"},
		{"[a]", "{driver_opts: {com.docker.network.bridge.host_binding_ipv4: localhost}}", "is not an IP address"},
	} {
		text := "services: {web: {image: web, ports: ['80:80'], networks: " + test.attached + "}}\nnetworks: {local: {external: true}, a: " + test.a + "}"
		_, err := Convert(t.Context(), networkOptions(text, &StoredNetwork{Docker: hostNetworks}))
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: error %v, want %q", test.a, err, test.want)
		}
	}
}

func TestAdmits(t *testing.T) {
	t.Parallel()
	n := mustConvert(t, networkOptions(tieredFile, &StoredNetwork{HasWorkloads: true})).Network
	for _, test := range []struct {
		service  string
		port     int
		networks []string
		want     bool
	}{
		{"web", 80, nil, true},
		{"web", 83, nil, false},
		{"web", 83, []string{"blog_default", "local"}, true},
		{"db", 5432, []string{"local"}, false},
	} {
		if got := n.Admits(test.service, test.port, "TCP", test.networks); got != test.want {
			t.Errorf("Admits(%s, %d, %v) = %v", test.service, test.port, test.networks, got)
		}
	}
}
