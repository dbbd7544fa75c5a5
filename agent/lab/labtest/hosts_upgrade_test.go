//go:build lab && hosts

package labtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

// testVersion returns the version of the test packages of a kind, as skeind and as dpkg print it.
func (l *hostLab) testVersion(kind string) (version, debian string) {
	l.Helper()
	archives, _ := filepath.Glob(filepath.Join(testPackages(kind), "*.tar.gz"))
	debs, _ := filepath.Glob(filepath.Join(testPackages(kind), "*.deb"))
	if len(archives) != 1 || len(debs) != 1 {
		l.Fatalf(`%s lacks its packages: run "make test-packages"`, testPackages(kind))
	}
	version, _, _ = strings.Cut(strings.TrimPrefix(filepath.Base(archives[0]), "skein-"), "-linux-")
	return version, strings.TrimSpace(l.do(exec.Command("dpkg-deb", "--field", debs[0], "Version")).out)
}

// expectVersion checks that the running agents, the installed programs and dpkg all have the
// version of a kind of test package. formats gives the suffix of each host's package.
func (l *hostLab) expectVersion(kind string, formats map[string]string) {
	l.Helper()
	version, debian := l.testVersion(kind)
	nodes := l.nodes()
	for host, format := range formats {
		script := "prefix=/usr/local; test ! -e /usr/bin/skeind\n"
		want := []string{version, version, version}
		if format == ".deb" {
			script = "prefix=/usr; dpkg-query --show --showformat '${Status} ${Version}\n' skein; dpkg --audit; dpkg --verify skein | grep -v /usr/share/man || true\n"
			want = slices.Insert(want, 1, "install ok installed "+debian)
		}
		text := l.ssh(host, script+`$prefix/bin/skeind version | cut -d' ' -f2; $prefix/bin/skein version --client | awk -F '[ ,]+' '{ print $2; exit }'`)
		got := strings.Split(nodes[host].Status.NodeInfo.KubeletVersion+"\n"+text, "\n")
		for i := range got {
			got[i] = strings.TrimPrefix(got[i], "v")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			l.Errorf("versions of the agent, the package and the programs on %s (-want +got):\n%s", host, diff)
		}
	}
}

// installByHand creates a cluster as the manual of release 0.3.0 describes.
func (l *hostLab) installByHand(kind string, formats map[string]string) {
	l.Helper()
	settings := "SKEIN_INIT=true"
	for i, host := range []string{"h1", "h2", "h3"} {
		l.install(host, kind, formats[host])
		l.ssh(host, fmt.Sprintf("printf '%%s\\n' SKEIN_DEMO_IMAGES=true SKEIN_ADVERTISE=10.213.0.%d %s >>/etc/default/skein; systemctl enable --now skein", i+1, settings))
		if i > 0 {
			continue
		}
		settings = "SKEIN_JOIN=10.213.0.1:7373 SKEIN_TOKEN_FILE=/etc/skein/join.token"
		token := l.ssh(host, "skein token create --quiet --uses 2")
		for _, other := range []string{"h2", "h3"} {
			l.ssh(other, "install -d -m 700 /etc/skein; echo "+token+" >/etc/skein/join.token")
		}
	}
	l.skein("ctx", "add", "shop", "--server", "https://"+publicAddress("h1")+":7373", "--token", l.ssh("h1", "skein token create --quiet --role admin"))
}

// useCLIOf selects the workstation's CLI for a cluster that has a kind of test packages. The CLI of this
// build refuses the releases before the previous one.
func (l *hostLab) useCLIOf(kind string) {
	l.cli = ""
	if kind != previousRelease && slices.Contains(releases, kind) {
		l.cli = filepath.Join(releasedBin(l.T, kind), "skein")
	}
}

// runRelease installs a release on three hosts and starts a site. The returned function runs a step
// after which the nodes must have the test packages of a kind. No request may fail during the step,
// and no container may restart.
func (l *hostLab) runRelease(release string) (upgrade func(title, kind string, run func())) {
	l.Helper()
	hosts := []string{"h1", "h2", "h3"}
	formats := map[string]string{"h1": ".deb", "h2": ".deb", "h3": ".tar.gz"}
	l.installByHand(release, formats)
	l.awaitVoters(3)
	l.useCLIOf(release)
	l.applyWeb(3)
	l.awaitWeb(hosts...)
	requests := append(webRequestsFromOwnPorts(hosts...), siteRequests(l.startSite(), hosts...)...)

	containers := func() (all []string) {
		for _, host := range hosts {
			all = append(all, l.ssh(host, "ps -ww -o pid=,lstart=,args= -C demo | sed -e /healthz/d -e /defunct/d")) // without health checks
		}
		return append(all, fmt.Sprint(l.restarts()))
	}
	before := containers()
	return func(title, kind string, run func()) {
		l.step(title, func() {
			l.useCLIOf("current")
			l.withoutFailedRequests(requests, run)
			l.useCLIOf(kind)
			l.expectNodes(hosts...)
			l.expectVersion(kind, formats)
			l.applyWeb(3)
			if diff := cmp.Diff(before, containers()); diff != "" {
				l.Errorf("containers (-before +after):\n%s", diff)
			}
		})
	}
}

// The release's own agents install the new packages, and share the Operation with the upgraded agents.
func TestHostsUpgradeFromReleaseThroughAPI(t *testing.T) {
	l := startHosts(t, 3, "--private")
	upgrade := l.runRelease(previousRelease)
	upgrade("to this build, and back", previousRelease, func() {
		l.cluster("upgrade", "--package", testPackages("current"), "--settle", "1h", "--no-wait")
		version, _ := l.testVersion("current")
		l.await(5*time.Minute, "all agents to run this build", func() string {
			if got := l.try("get", "nodes"); strings.Count(got.out, version) != 3 {
				return got.out + got.err
			}
			return ""
		})
		l.cluster("upgrade", "--abort")
	})
	upgrade("to this build", "current", func() {
		l.cluster("upgrade", "--package", testPackages("current"), "--settle", "5s")
	})
}

func TestHostsUpgrade(t *testing.T) {
	l := startHosts(t, 3, "--private")
	l.checkIsolation("h1")
	hosts := []string{"h1", "h2", "h3"}
	upgrade := l.runRelease(release030)

	upgrade("a running cluster of 0.3.0 is refused", release030, func() {
		const step = "upgrade through 0.7.0, or stop all nodes"
		l.expectOutput(1, []string{"cluster", "upgrade", "--yes", "--package", testPackages("current")}, step)
		l.expectOutput(1, []string{"cluster", "up", "--yes", "--package", testPackages("current"), "h1", "admin@h2", "h3"}, step)
	})
	upgrade("from 0.3.0 over SSH, with all agents stopped", "current", func() {
		for _, host := range hosts {
			l.ssh(host, "systemctl stop skein")
		}
		up := []string{"up", "--package", testPackages("current"), "h1", "admin@h2", "h3"}
		l.cluster(up...)
		contains(l.lab, "the output for the running cluster", l.cluster(up...), mirrorAdvice)
		l.expectMirroredByDefault(false)
		for _, host := range hosts {
			took := l.await(2*time.Minute, "the stored format to be raised", func() string {
				return cmp.Diff(fmt.Sprint(compat.Format), l.ssh(host, "cat /var/lib/skein/format"))
			})
			l.Logf("%s had the new format after %v", host, took)
		}
	})
	upgrade("to a later build through the API", "next", func() {
		l.cluster("upgrade", "--package", testPackages("next"), "--settle", "5s")
	})
	upgrade("a crashing build rolls back", "next", func() {
		got := l.try("cluster", "upgrade", "--package", testPackages("crashing"), "--settle", "5s", "--yes")
		l.Logf("skein cluster upgrade\n%s%s", got.out, got.err)
		if got.code != 1 {
			l.Errorf("skein cluster upgrade: exit code %d, want 1", got.code)
		}
		crashed := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
			return l.trySSH(host, "journalctl --unit skein | grep -q 'this build crashes on purpose'").code != 0
		})
		if len(crashed) != 1 {
			l.Fatalf("the new build ran on %v, want one node", crashed)
		}
		contains(l.lab, "the error", got.err, crashed[0])
		l.awaitNode(recoveryTimeout, crashed[0], "True AgentReady")
	})
}
