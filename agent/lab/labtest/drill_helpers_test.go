//go:build lab && hosts

package labtest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// subtest runs a subtest that shares the lab. Unlike step, it distinguishes a fatal error, which
// aborts run, from other errors.
func (d *drill) subtest(title string, run func()) (aborted bool) {
	parent := d.T
	parent.Run(title, func(t *testing.T) {
		d.T = t
		start := time.Now()
		defer func() {
			if t.Failed() {
				d.logState(start)
			}
			d.T = parent
		}()

		aborted = true
		run()
		aborted = false
	})
	return aborted
}

// require runs a subtest. If that is aborted, the drill ends.
func (d *drill) require(title string, run func()) {
	if d.subtest(title, run) {
		d.FailNow()
	}
}

// rehearse runs a subtest that injects faults. If that is aborted, rehearse removes the faults, and the
// drill continues if the cluster recovers.
func (d *drill) rehearse(title string, run func()) {
	if !d.subtest(title, run) {
		return
	}

	d.require("recovery after "+title, func() {
		d.customer.measure("recovery after the aborted step", func() {
			for _, host := range d.servers {
				d.powerOn(host)
				d.ssh(host, "rm -f /var/lib/ballast; tc qdisc del dev eth1 root || true")
			}
			d.awaitHealthy()
		})
	})
}

// logState logs what explains a failed step, before later steps change it.
func (d *drill) logState(start time.Time) {
	age := time.Since(start).Round(time.Second) + time.Second
	for _, args := range [][]string{{"status"}, {"get", "pods", "-A", "-o", "wide"}, {"volume", "ls"}, {"events", "-A", "--since", age.String()}} {
		got := d.try(args...)
		d.Logf("$ skein %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	}
	for _, host := range d.running() {
		got := d.trySSH(host, fmt.Sprintf("journalctl --unit 'skein*' --since @%d --output short-precise --no-pager | tail -n 100", start.Unix()))
		d.Logf("journal of %s\n%s%s", host, got.out, got.err)
	}
}

// running returns the servers that have power.
func (d *drill) running() []string {
	return slices.DeleteFunc(slices.Clone(d.servers), func(host string) bool { return d.off[host] })
}

// nodeOf waits until a service of the shop has a ready Pod, and returns its node.
func (d *drill) nodeOf(service string) string {
	d.Helper()
	return d.nodeIn("shop", service)
}

// nodeIn is like nodeOf, for any project.
func (d *drill) nodeIn(project, service string) (node string) {
	d.Helper()
	d.await(drillTimeout, "a ready Pod of "+service, func() string {
		var list corev1.PodList
		d.object(&list, "pods", "-n", project, "-l", "app="+service)
		i := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return isReady(&p) })
		if i < 0 {
			return fmt.Sprintf("none of %d is ready", len(list.Items))
		}
		node = list.Items[i].Spec.NodeName
		return ""
	})
	return node
}

// awaitOutput waits until a command's output matches a regular expression, and logs the output.
func (d *drill) awaitOutput(pattern string, args ...string) {
	d.Helper()
	want := regexp.MustCompile(pattern)
	var got result
	took := d.await(drillTimeout, fmt.Sprintf("%#q from skein %s", pattern, args[0]), func() string {
		got = d.try(args...)
		if want.MatchString(got.out) {
			return ""
		}
		time.Sleep(time.Second) // the commands are expensive
		return got.out + got.err + "."
	})
	d.Logf("$ skein %s (after %v)\n%s%s", strings.Join(args, " "), took.Round(time.Second), got.out, got.err)
}

// awaitHealthy waits until the cluster can take the next failure.
func (d *drill) awaitHealthy() {
	d.Helper()
	d.customer.awaitService(1)
	d.awaitCluster()
	d.awaitOutput(`(?s): in sync.*: in sync`, "volume", "ls", "-n", "shop") // each of the two volumes has one mirror
	d.awaitOutput("No problems found", "status")
}

// drillPadding is a file in the database's volume that stands in for a large table. PostgreSQL ignores it.
const drillPadding = "/var/lib/postgresql/data/padding"

// writeDrillPadding returns a shell command that writes the padding.
func writeDrillPadding(mebibytes int) string {
	return fmt.Sprintf("dd if=/dev/urandom of=%s bs=1M count=%d iflag=fullblock oflag=dsync", drillPadding, mebibytes)
}

// removePadding keeps the later steps from copying the padding.
func (d *drill) removePadding() {
	d.Helper()
	d.nodeOf("db")
	d.skein("exec", "-n", "shop", "deploy/db", "--", "rm", "-f", drillPadding)
}
