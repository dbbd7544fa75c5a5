//go:build lab

package labtest

import (
	"os/exec"
	"strings"
	"testing"
)

func TestClusterWithOtherRanges(t *testing.T) {
	l := startLab(t, 3, "--pod-cidr", "172.24.16.0/20", "--service-cidr", "172.28.5.0/24")
	l.apply(shop)
	if vip, _ := l.service("shop"); !strings.HasPrefix(vip, "172.28.5.") {
		t.Errorf("the cluster IP is %s, want one in 172.28.5.0/24", vip)
	}
	pods := l.pods("app=shop")
	for _, p := range pods {
		if !strings.HasPrefix(p.Status.PodIP, "172.24.") {
			t.Errorf("%s has the address %s, want one in 172.24.16.0/20", p.Name, p.Status.PodIP)
		}
	}
	l.awaitSelfTest()
	l.checkConnectivity(1500)

	// The site's hosts in the default ranges are reachable.
	site := l.client("10.213.0.240")
	from, _ := podsOnDifferentNodes(t, pods)
	for _, addr := range []string{"10.70.0.5", "10.96.5.5"} {
		if out, err := exec.Command("ip", "-n", "skein-"+name+"-client", "addr", "add", addr, "dev", "eth0").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		l.serveExternal(site, addr)
		l.lab("exec", from.Spec.NodeName, "--", "ip", "route", "add", addr, "via", "10.213.0.240")
		if _, err := getPodName(l.inPod(from), addr+":5432"); err != nil {
			t.Errorf("Pod to %s: %v", addr, err)
		}
	}

	l.lab("exec", "n2", "--", "ip", "route", "add", "172.28.5.128/25", "via", "10.213.0.240")
	l.awaitAdvice("n2", "the route 172.28.5.128/25 on eth0 overlaps the Service range")
	l.lab("exec", "n2", "--", "ip", "route", "del", "172.28.5.128/25")
	l.awaitSelfTest()
}
