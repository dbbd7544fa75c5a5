//go:build lab && hosts

package labtest

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// clusterUp runs "skein cluster up" with the current build, and returns all that it printed.
func (l *hostLab) clusterUp(hosts ...string) string {
	l.Helper()
	return l.cluster(append([]string{"up", "--package", testPackages("current"), "--set", "SKEIN_DEMO_IMAGES=true"}, hosts...)...)
}

// cluster runs a "skein cluster" command without a prompt, and returns all that it printed.
func (l *hostLab) cluster(args ...string) string {
	l.Helper()
	got := l.try(slices.Concat([]string{"cluster"}, args, []string{"--yes"})...)
	l.Logf("skein cluster %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	if got.code != 0 {
		l.Fatalf("skein cluster %s: exit code %d, want 0", args[0], got.code)
	}
	return got.out + got.err
}

// removeDpkg makes a host look like a distribution that must install the archive.
func (l *hostLab) removeDpkg(host string) {
	l.Helper()
	l.ssh(host, "rm /usr/bin/dpkg /usr/bin/dpkg-*")
}

// expectNodes checks that the cluster has exactly these nodes, and that they are ready.
func (l *hostLab) expectNodes(names ...string) {
	l.Helper()
	want := map[string]string{}
	got := map[string]string{}
	for _, name := range names {
		want[name] = "True AgentReady"
	}
	for name, n := range l.nodes() {
		got[name] = readiness(n)
		if n.Spec.Unschedulable {
			got[name] += ", cordoned"
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		l.Errorf("nodes (-want +got):\n%s", diff)
	}
}

// expectOneReplicaOn checks that the Compose service is spread over exactly these nodes.
func (l *hostLab) expectOneReplicaOn(nodes ...string) {
	l.Helper()
	want := map[string]int{}
	for _, node := range nodes {
		want[node] = 1
	}
	if got := l.webSpread(); !maps.Equal(got, want) {
		l.Errorf("ready Pods: got %v, want %v", got, want)
	}
}

// describeHosts returns everything on the hosts that a change to the installation would alter.
func (l *hostLab) describeHosts(hosts ...string) []string {
	l.Helper()
	var all []string
	for _, host := range hosts {
		text := l.ssh(host, `
			find /etc /usr /var/lib/dpkg /var/lib/skein/identity ! -type d -cnewer /etc/hostname -printf '%p %i %C@\n' | sort
			find /tmp /var/tmp -mindepth 1
			ufw status
			ps -eo pid=,lstart=,args= | grep -E '[s]keind agent|[s]keeper|[/]bin/demo'`)
		for line := range strings.Lines(text) {
			all = append(all, host+": "+line)
		}
	}
	return all
}

func TestHostsFormACluster(t *testing.T) {
	l := startHosts(t, 4)
	l.checkIsolation("h1")
	for _, host := range []string{"h1", "h2", "h3", "h4"} {
		l.enableFirewall(host)
	}
	l.removeDpkg("h3")
	three := []string{"h1", "h2", "h3"}
	commandLines := l.watchCommandLines()
	var printed string

	l.step("serve an application", func() {
		start := time.Now()
		printed += l.clusterUp("h1", "admin@h2", "h3")
		l.applyWeb(4)
		l.awaitWeb(three...)
		l.Logf("three empty hosts served an application after %v", time.Since(start).Round(100*time.Millisecond))

		l.expectNodes(three...)
		l.expectMirroredByDefault(true)
		l.expectVersion("current", map[string]string{"h1": ".deb", "h2": ".deb", "h3": ".tar.gz"})
		for _, host := range three { // the hosts have only public addresses
			l.ssh(host, "ufw status | grep -q 'Status: active'; grep -qx SKEIN_ENCRYPT_PODS=true /etc/default/skein")
		}
		l.skein("doctor", "net")
		contains(l.lab, "kubeconfig", l.onWorkstation("cat ~/.kube/config"), "https://203.0.113.")
	})

	l.step("a second run changes nothing", func() {
		describe := func() []string {
			return append(l.describeHosts(three...), l.onWorkstation("find ~/.kube ~/.config -type f -exec cksum {} +"), l.skein("get", "nodes", "-o", "name"))
		}
		before := describe()
		printed += l.clusterUp("h3", "h1", "admin@h2")
		if diff := cmp.Diff(before, describe()); diff != "" {
			l.Errorf("hosts and workstation (-before +after):\n%s", diff)
		}
	})

	l.step("add a host", func() {
		l.withoutFailedRequests(webRequests(three...), func() { printed += l.clusterUp("h1", "h4") })
		l.expectNodes("h1", "h2", "h3", "h4")
		l.expectOneReplicaOn("h1", "h2", "h3", "h4")
		l.awaitWeb("h4")
	})

	l.step("the unlisted hosts admit the new one", func() {
		for _, host := range three {
			contains(l.lab, "rules of "+host, l.ssh(host, "ufw show added"), "from 203.0.113.4 to any port 51820")
		}
	})

	l.step("no token is exposed", func() {
		if token := tokenPattern.FindString(printed); token != "" {
			l.Errorf("skein cluster up printed the token %s", token)
		}
		l.expectNoTokens(commandLines, "h1", "h2", "h3", "h4")
	})

	l.step("remove a host", func() {
		rest := []string{"h1", "h3", "h4"}
		l.withoutFailedRequests(webRequests(rest...), func() { l.cluster("rm", "admin@h2") })
		l.expectNodes(rest...)
		l.awaitVoters(3)
		if ready := l.webSpread(); !slices.Equal(slices.Sorted(maps.Keys(ready)), rest) || ready["h1"]+ready["h3"]+ready["h4"] != 4 {
			l.Errorf("ready Pods: got %v, want 4 on %v", ready, rest)
		}
		for _, host := range rest {
			if rules := l.ssh(host, "ufw show added"); strings.Contains(rules, "203.0.113.2") {
				l.Errorf("%s still admits h2:\n%s", host, rules)
			}
		}
		left := l.ssh("h2", `
			ps -eo args= | grep -E '[s]keind|[s]keeper|[/]bin/demo' || true
			systemctl is-enabled skein | grep -x enabled || true
			ls -d /var/lib/skein 2>/dev/null || true
			ls /sys/class/net | grep -vxE 'lo|eth0|(ip6)?(tnl|tunl|gre|gretap|erspan|sit|_vti|ip_vti)0' || true
			nft list tables | grep skein || true`)
		if left != "" {
			l.Errorf("left on h2:\n%s", left)
		}
	})
}
