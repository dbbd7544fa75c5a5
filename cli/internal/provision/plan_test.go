package provision

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A world is three empty hosts, a to c, with a public and a private network.
type world struct {
	survey
	a, b, c *host
	// drop reports whether the network loses a packet.
	drop func(from, to *host, address netip.AddrPort, tcp bool) bool
	// unreachable is a host to which no login succeeds unless it is listed.
	unreachable *host
}

func public(i int) netip.Addr  { return netip.AddrFrom4([4]byte{203, 0, 113, byte(i + 1)}) }
func private(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}) }

func newWorld() *world {
	w := &world{drop: func(*host, *host, netip.AddrPort, bool) bool { return false }}
	w.contexts = &skeinv1.ClientConfig{}
	w.release = &release.Release{Version: "v0.4.0"}
	for _, arch := range []string{"amd64", "arm64"} {
		for _, kind := range []release.Kind{release.Deb, release.Archive} {
			w.release.Files = append(w.release.Files, release.File{Path: arch + string(kind), Kind: kind, Arch: arch, Version: "v0.4.0", SHA256: "new"})
		}
	}
	for i, name := range []string{"a", "b", "c"} {
		w.hosts = append(w.hosts, &host{
			label: "root@" + name, sshAddresses: []netip.Addr{public(i)}, settings: map[string]string{}, stagedFormat: compat.Format,
			facts: facts{id: name, os: "Linux", machine: "x86_64", hostname: name, dpkg: true, systemd: true},
			report: &hostinfo.Report{
				Listen: netip.MustParseAddrPort("0.0.0.0:7373"), Addresses: []netip.Addr{public(i), private(i)}, DataDir: "/var/lib/skein", FreeBytes: 10 << 30,
				Firewall: &hostinfo.Firewall{},
				Ranges:   hostinfo.Ranges{Pods: netip.MustParsePrefix("10.64.0.0/12"), Services: netip.MustParsePrefix("10.96.0.0/16")},
			},
		})
	}
	w.a = w.hosts[0]
	w.b = w.hosts[1]
	w.c = w.hosts[2]
	return w
}

// enroll makes hosts ready nodes of the cluster "ours".
func (w *world) enroll(hosts ...*host) {
	for _, h := range hosts {
		h.program = "/usr/bin/skeind"
		h.version = "v0.4.0"
		h.format = compat.Format
		h.agentVersion = "v0.4.0"
		h.service = "active"
		h.enabled = true
		h.report.Member = &hostinfo.Member{Name: h.hostname, Key: h.id, CA: []byte("ours")}
		w.nodes = append(w.nodes, node{name: h.hostname, key: h.id, advertise: netip.AddrPortFrom(h.report.Addresses[1], 7373), ready: true})
	}
}

func (w *world) addContext(name, ca string) {
	w.contexts.Contexts = append(w.contexts.Contexts, &skeinv1.ClientContext{Name: name, CaPem: string(encodeCA([]byte(ca)))})
}

// probe delivers the test packets. Their source is the sender's address on the target's network.
func (w *world) probe() {
	n := network{hosts: slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.report == nil }), nodes: w.nodes, within: w.Network}
	for i, from := range n.hosts {
		for _, t := range n.targets(i) {
			to := n.hosts[t.Host]
			source := from.sshAddresses[0]
			if isPrivate(t.Address.Addr()) {
				source = from.report.Addresses[len(from.report.Addresses)-1]
			}
			if !w.drop(from, to, t.Address, false) {
				to.arrivals = append(to.arrivals, hostinfo.Arrival{Source: source, From: i, To: t.Address})
			}
			if t.TCP && !w.drop(from, to, t.Address, true) {
				to.arrivals = append(to.arrivals, hostinfo.Arrival{Source: source, TCP: true})
			}
		}
	}
}

// visit logs in to the hosts of unlisted nodes.
func (w *world) visit(nodes []node) []visit {
	var visits []visit
	for _, n := range nodes {
		v := visit{node: n, host: map[string]*host{"a": w.a, "b": w.b, "c": w.c}[n.name]}
		if v.host == w.unreachable {
			v.err = errors.New("cannot log in")
		}
		visits = append(visits, v)
	}
	return visits
}

func dropPrivate(_, _ *host, a netip.AddrPort, _ bool) bool { return isPrivate(a.Addr()) }

// result returns the plan or the problems, with each host's lines joined by "; ".
func (w *world) result() (text string, ok bool) {
	w.probe()
	p, errs := newPlan(&w.survey)
	if len(errs) == 0 {
		errs = p.planUnlisted(&w.survey, w.visit(p.selectUnlisted(&w.survey)))
	}
	for _, err := range errs {
		text += fmt.Sprintf("%s (%s)\n", err, strings.ReplaceAll(clierr.From(err).Hint, "\n  ", "; "))
	}
	if len(errs) > 0 {
		return text, false
	}
	return strings.ReplaceAll(p.describe("config"), "\n  ", "; ") + strings.Join(p.warnings, "\n"), true
}

type planTest struct {
	name  string
	setup func(*world)
	want  []string // "!" excludes a text
}

func runPlanTests(t *testing.T, wantPlan bool, tests []planTest) {
	t.Parallel()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld()
			tt.setup(w)
			got, ok := w.result()
			if ok != wantPlan || !ok && strings.Count(got, "\n") != len(tt.want) {
				t.Fatalf("got:\n%s\nwant: %q", got, tt.want)
			}
			for _, want := range tt.want {
				if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
					t.Errorf("got:\n%s\nwant: %s", got, want)
				}
			}
		})
	}
}

func TestPlanChoosesNetwork(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"private", func(*world) {}, []string{
			"private; Pod traffic is not encrypted", "!SKEIN_INIT", "!three nodes",
			"node c at 10.0.0.3; install amd64.deb; set SKEIN_ADVERTISE=10.0.0.3:7373; set SKEIN_JOIN=10.0.0.1:7373,10.0.0.2:7373; set SKEIN_MANAGE_FIREWALL=true; join the cluster",
		}},
		{"one host is outside the private network", func(w *world) {
			w.drop = func(from, to *host, a netip.AddrPort, _ bool) bool {
				return isPrivate(a.Addr()) && (from == w.c || to == w.c)
			}
		}, []string{"public; Pod traffic is encrypted", "node a at 203.0.113.1", "node c at 203.0.113.3", "set SKEIN_ENCRYPT_PODS=true"}},
		{"1:1 NAT with equal private addresses", func(w *world) {
			for _, h := range w.hosts {
				h.report.Addresses = []netip.Addr{private(0)}
			}
			w.drop = dropPrivate
		}, []string{"node a at 203.0.113.1", "node b at 203.0.113.2", "is encrypted"}},
		{"the first private address is isolated", func(w *world) {
			isolated := netip.MustParseAddr("10.0.2.15")
			for _, h := range w.hosts {
				h.report.Addresses[0] = isolated
			}
			w.drop = func(_, _ *host, a netip.AddrPort, _ bool) bool { return a.Addr() == isolated }
		}, []string{"node a at 10.0.0.1", "node b at 10.0.0.2"}},
		{"flags", func(w *world) {
			w.Network = netip.MustParsePrefix("203.0.113.0/24")
			w.Encrypt = new(false)
		}, []string{"node a at 203.0.113.1", "without encryption"}},
		{"configured address", func(w *world) { w.b.report.Advertise = netip.AddrPortFrom(public(1), 7373) }, []string{
			"node a at 203.0.113.1", "!SKEIN_ADVERTISE=203.0.113.2",
		}},
		{"the unused tunnel is not needed", func(w *world) {
			w.a.report.WireGuardProblems = []hostinfo.Finding{{Problem: "no module"}}
			w.a.report.VXLANWarnings = []hostinfo.Finding{{Problem: "port 4789 is in use"}}
		}, []string{"!no module", "root@a: port 4789 is in use"}},
		{"one host", func(w *world) { w.hosts = w.hosts[:1] }, []string{"create the cluster", "!SKEIN_JOIN", "this one has 1"}},
		{"two hosts", func(w *world) { w.hosts = w.hosts[:2] }, []string{"join the cluster", "this one has 2"}},
	})
}

func TestPlanChangesHosts(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"mixed hosts", func(w *world) {
			w.b.machine = "aarch64"
			w.c.dpkg = false
		}, []string{"10.0.0.2; install arm64.deb", "10.0.0.3; install amd64.tar.gz"}},
		{"invalid host name", func(w *world) { w.b.hostname = "Web_1.Example." }, []string{"set SKEIN_NAME=web-1.example"}},
		{"configured name", func(w *world) {
			w.b.hostname = "a"
			w.b.report.Name = "mine"
		}, []string{"node mine at", "!SKEIN_NAME"}},
		{"signed package", func(w *world) { w.release.Signer = "SHA256:abc" }, []string{"Package: v0.4.0, signed by SHA256:abc"}},
		{"package without a verified signature", func(*world) {}, []string{"install amd64.deb", "!signed by"}},
		{"complete cluster without a package", func(w *world) { w.enroll(w.hosts...); w.release = nil }, []string{"10.0.0.1; no changes", "10.0.0.3; no changes"}},
		{"stopped member", func(w *world) { w.enroll(w.hosts...); w.b.service = "failed" }, []string{"10.0.0.2; enable and start"}},
		{"upgrades", func(w *world) {
			w.enroll(w.hosts...)
			w.a.program = "/usr/local/bin/skeind"
			w.a.version = "3c9fb031"
			w.a.agentVersion = "3c9fb031"
			w.b.agentVersion = "v0.3.0" // the reload failed
		}, []string{"from 3c9fb031 to v0.4.0", "from v0.3.0 to v0.4.0", "10.0.0.3; no changes"}},
		{"rebuilt package", func(w *world) {
			w.enroll(w.a, w.b)
			w.release.Version = "dev"
			w.a.version = "dev"
			w.a.agentVersion = "dev"
			w.a.installed = "dev old"
			w.b.version = "dev"
			w.b.agentVersion = "dev"
			w.b.installed = "dev new"
		}, []string{"10.0.0.1; upgrade", "10.0.0.2; no changes"}},
	})
}

func TestPlanNeverCreatesSecondCluster(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"another order", func(w *world) { slices.Reverse(w.hosts) }, []string{"10.0.0.3:7373,10.0.0.2:7373; set SKEIN_MANAGE_FIREWALL=true; create the cluster"}},
		{"the last host is the member", func(w *world) { w.enroll(w.c) }, []string{"add to the existing cluster of root@c", "!create"}},
		{"the first host lost its disk", func(w *world) {
			w.enroll(w.hosts...)
			w.a.report.Member = nil
			w.a.report.Init = true
			w.a.service = "failed"
			w.nodes[0].ready = false
		}, []string{"remove the old node a", "!create"}},
		{"the member does not respond", func(w *world) {
			w.enroll(w.b)
			w.nodes = nil
			w.b.service = "inactive"
		}, []string{"!create"}},
		{"own context", func(w *world) { w.enroll(w.a); w.addContext("default", "other"); w.addContext("prod", "ours") }, []string{"the context prod"}},
		{"another cluster's context", func(w *world) { w.enroll(w.a); w.addContext("default", "other") }, []string{"the context default-2"}},
	})
}

func TestPlanRefuses(t *testing.T) {
	runPlanTests(t, false, []planTest{
		{"all problems at once", func(w *world) {
			w.a.clockOffset = -time.Hour
			w.a.report.Problems = []hostinfo.Finding{{Problem: "TCP port 7373 is in use", Fix: "stop it"}}
			w.b.free = map[string]int64{"/usr": 1 << 20}
			w.b.systemd = false
			w.b.missing = []string{"e2fsprogs"}
			w.b.report = nil
			w.c.machine = "riscv64"
			w.c.report = nil
		}, []string{
			"root@a: its clock is off by 1h", "root@a: TCP port 7373 is in use (stop it)", "root@b: not enough disk space: /usr",
			"root@b: the host does not run systemd", "root@b: the installation needs e2fsprogs", "root@c: nodes do not support Linux on the architecture riscv64",
		}},
		{"this computer's clock is the wrong one", func(w *world) {
			w.a.clockOffset = time.Hour
			w.b.clockOffset = time.Hour
			w.c.clockOffset = 2 * time.Hour
		}, []string{"root@c: its clock is off by 1h"}},
		{"full data disk", func(w *world) { w.b.report.FreeBytes = 0 }, []string{"root@b: not enough disk space: /var/lib/skein"}},
		{"two names for one host", func(w *world) {
			w.c.id = "a"
			w.c.hostname = "a"
			w.c.report = nil
		}, []string{"root@c: this is the same host as root@a"}},
		{"equal host names", func(w *world) { w.c.hostname = "A" }, []string{"root@c: it has the same name as root@a"}},
		{"no usable name", func(w *world) { w.c.hostname = "_" }, []string{"cannot be used as a node name"}},
		{"wrong architecture", func(w *world) {
			w.release.Files = w.release.Files[:1]
			w.c.machine = "aarch64"
		}, []string{"root@c: the host needs a .deb file for the architecture arm64"}},
		{"downgrade", func(w *world) {
			w.enroll(w.a, w.b)
			w.a.version = "v0.4.1"
			w.b.version = "abc123"
			w.b.format = compat.Format + 1
		}, []string{"root@a: skein v0.4.1 is installed, and v0.4.0 would be a downgrade", "root@b: skein abc123 is installed"}},
		{"two upgrades at once", func(w *world) {
			w.enroll(w.hosts...)
			w.b.agentVersion = "v0.3.0"
			w.operation = "upgrade"
		}, []string{"upgrade is in progress"}},
		{"provider's firewall", func(w *world) {
			w.drop = func(_, to *host, a netip.AddrPort, tcp bool) bool { return to == w.c && (tcp || a.Port() == vxlanPort) }
		}, []string{"root@c: root@a and root@b cannot reach 10.0.0.3 at TCP port 7373, UDP port 4789"}},
		{"no address in the network", func(w *world) { w.Network = netip.MustParsePrefix("10.0.0.2/31") }, []string{"root@a: the host has no IPv4 address in 10.0.0.2/31"}},
		{"IPv6 addresses", func(w *world) {
			w.a.report.Advertise = netip.MustParseAddrPort("[2001:db8::1]:7373")
			w.b.report.Listen = netip.MustParseAddrPort("[2001:db8::2]:7373")
		}, []string{"root@a: it would advertise the IPv6 address 2001:db8::1", "root@b: it would advertise the IPv6 address"}},
		{"no WireGuard on a public network", func(w *world) {
			w.drop = dropPrivate
			w.b.report.WireGuardProblems = []hostinfo.Finding{{Problem: "no module", Fix: "load it"}}
		}, []string{"root@b: cannot encrypt Pod traffic with WireGuard: no module (load it; or add --encrypt-pods=false, "}},
		{"no WireGuard for an encrypted cluster", func(w *world) {
			w.enroll(w.a)
			w.a.report.EncryptPods = true
			w.b.report.WireGuardProblems = []hostinfo.Finding{{Problem: "no module", Fix: "load it"}}
		}, []string{"root@b: cannot encrypt Pod traffic with WireGuard: no module (load it)"}},
		{"no voter is listed", func(w *world) {
			w.enroll(w.a)
			w.nodes = append(w.nodes, node{name: "d", voter: true})
		}, []string{"none of the hosts is a voter"}},
		{"another cluster's node", func(w *world) { w.enroll(w.a, w.c); w.c.report.Member.CA = []byte("other") }, []string{"root@c: the host is a node of another cluster"}},
		{"another cluster than the named context", func(w *world) { w.enroll(w.a); w.Context = "prod"; w.addContext("prod", "other") }, []string{"another cluster than the context prod"}},
		{"only new hosts of a known cluster", func(w *world) { w.addContext("default", "ours") }, []string{"refusing to create a second one"}},
		{"only a host that lost its data", func(w *world) {
			w.hosts = w.hosts[:1]
			w.a.report.Join = []string{"10.0.0.2:7373"}
		}, []string{"refusing to create a second one"}},
		{"removed nodes", func(w *world) {
			w.enroll(w.hosts...)
			w.a.report.Member.Removed = true
			w.nodes = w.nodes[1:2]
		}, []string{"node a was removed", "node c was removed"}},
		{"names of other nodes", func(w *world) {
			w.enroll(w.a)
			w.nodes = append(w.nodes, node{name: "b", ready: true}, node{name: "c", advertise: netip.AddrPortFrom(private(8), 7373)})
		}, []string{"root@b: the cluster already has a node named b", "at 10.0.0.9, which is down"}},
		{"flags that contradict the cluster", func(w *world) {
			w.enroll(w.a)
			w.Encrypt = new(true)
			w.Ranges.Pods = netip.MustParsePrefix("172.24.0.0/14")
			w.b.settings[settingServices] = "172.28.0.0/16"
		}, []string{"--encrypt-pods is true", "--pod-cidr is 172.24.0.0/14", "root@b: SKEIN_SERVICE_CIDR is 172.28.0.0/16"}},
	})
}

func TestPlanRefusesOldReleases(t *testing.T) {
	const step = "is from a release before 0.7.0; upgrade through 0.7.0, or stop all nodes"
	stop := func(hosts ...*host) {
		for _, h := range hosts {
			h.service = "inactive"
			h.agentVersion = ""
		}
	}
	stage := func(w *world, format int) {
		for _, h := range w.hosts {
			h.stagedFormat = format
		}
	}

	for name, tt := range map[string]struct {
		installed int
		change    func(*world)
		want      string // in each error
		errors    int
	}{
		"rolling from the previous release": {compat.PreviousFormat, func(*world) {}, "", 0},
		"rolling from an older release":     {15, func(*world) {}, step, 3},
		"rolling to the previous release":   {15, func(w *world) { stage(w, compat.PreviousFormat) }, "", 0},
		"all agents are stopped":            {15, func(w *world) { stop(w.hosts...) }, "", 0},
		"one agent still runs":              {15, func(w *world) { stop(w.a, w.b) }, "root@c: skein " + step, 1},
		"no package":                        {15, func(w *world) { w.release = nil }, step, 3},
		"an old package":                    {14, func(w *world) { stage(w, 15) }, "the package is from a release before 0.7.0", 3},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			w.enroll(w.hosts...)
			for _, h := range w.hosts {
				h.version = "v0.3.0"
				h.agentVersion = "v0.3.0"
				h.format = tt.installed
			}
			tt.change(w)

			p, errs := newPlan(&w.survey)

			if len(errs) != tt.errors {
				t.Fatalf("got the errors %q, want %d", errs, tt.errors)
			}
			for _, err := range errs {
				if f := clierr.From(err); !strings.Contains(f.Message+"; "+f.Hint, tt.want) {
					t.Errorf("got %q with the hint %q, want %q", f.Message, f.Hint, tt.want)
				}
			}
			if len(errs) == 0 && len(p.upgrades()) != len(w.hosts) {
				t.Errorf("%d hosts get the package, want all", len(p.upgrades()))
			}
		})
	}
}
