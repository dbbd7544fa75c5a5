//go:build lab && hosts

package labtest

import (
	"fmt"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// describeHost returns a host's name and the roles whose loss interrupts the shop. It first waits
// until all nodes are ready and vote.
func (d *drill) describeHost(host string) (text string, hasUploads bool) {
	d.Helper()
	var roles []string
	if d.awaitCluster() == host {
		roles = append(roles, "leader")
	}
	if holdsDrillAddress(host) {
		roles = append(roles, "address")
	}
	if d.nodeOf("db") == host {
		roles = append(roles, "db")
	}
	hasUploads = d.nodeOf("web") == host
	if hasUploads {
		roles = append(roles, "web")
	}
	return fmt.Sprintf("%s %v", host, roles), hasUploads
}

// measureCut measures the outage after kill has cut a host's power, and logs its timeline. The outage
// includes the function then, which may be nil.
func (d *drill) measureCut(what, host string, kill, then func()) {
	d.Helper()
	described, hasUploads := d.describeHost(host)
	timeline := d.startTimeline(host, d.customer)
	defer timeline.log()

	d.customer.measure(what+" of "+described, func() {
		start := time.Now()
		kill()
		d.off[host] = true
		if hasUploads {
			d.customer.uploads.allowLoss(start.Add(-unflushedWindow))
		}
		if then != nil {
			then()
		}
	})
}

// predictSurvival prepares a power cut, for which skein must predict no problem.
func (d *drill) predictSurvival(host string) *powerCut {
	d.Helper()
	cut := d.predictPowerCut(host)
	if cut.prediction.GetProblems() > 0 {
		d.Errorf("doctor failover predicts a problem:\n%s", d.try("doctor", "failover", host).out)
	}
	return cut
}

// failOver cuts the power of a host in a healthy cluster. The shop must continue without it.
func (d *drill) failOver(host string) {
	d.Helper()
	cut := d.predictSurvival(host)
	d.measureCut("power cut", host, cut.kill, nil)
	d.awaitPrediction()
	d.awaitOutput(`(?m)^`+host+` +Lost `, "status")
}

func (d *drill) powerOn(host string) {
	d.Helper()
	d.hostCommand("start", host)
	delete(d.off, host)
}

func (d *drill) powerCycle(host string) {
	d.failOver(host)
	d.customer.measure("return of "+host, func() {
		d.powerOn(host)
		d.awaitHealthy()
	})
}

// cutDuringResync cuts the power of the only host that has the current database. Its Pod must wait for
// that host, because the other copy lacks orders.
func (d *drill) cutDuringResync() {
	var claim corev1.PersistentVolumeClaim
	d.object(&claim, "pvc", "data", "-n", "shop")

	first := d.nodeOf("db")
	d.failOver(first)
	second := d.nodeOf("db")
	isPartial := func() bool {
		dir := filepath.Join(d.dataDir(first), "lib/skein/persistent/.mirrors", claim.Spec.VolumeName)
		meta, err := mirror.ReadMeta(mirror.Dir(dir))
		return err == nil && meta.Partial
	}

	// At this rate, the resync takes more than half a minute. The limit ends with the power cut.
	d.skein("exec", "-n", "shop", "deploy/db", "--", "sh", "-c", writeDrillPadding(192))
	d.ssh(second, "tc qdisc add dev eth1 root tbf rate 48mbit burst 64k latency 100ms")

	d.powerOn(first)
	d.awaitOutput(`(?m)^shop/data .* `+first+`: resyncing`, "volume", "ls", "-n", "shop")
	d.await(drillTimeout, "the resync to change the copy on "+first, func() string {
		if !isPartial() {
			return "the copy is not marked as partial"
		}
		return ""
	})

	var on time.Time
	kill := func() { d.killUnpredicted("its mirror is being resynced", second) }
	d.measureCut("power cut during the resync, until the return", second, kill, func() {
		off := time.Now()
		if !isPartial() {
			d.Fatal("the resync finished before the power cut")
		}
		d.expectDatabaseWaitsFor(second, off)

		on = time.Now()
		d.Logf("turning %s on, %.1f s after the power cut", second, on.Sub(off).Seconds())
		d.powerOn(second)
	})
	resumed := d.customer.orders.outageSince(on).until
	d.Logf("orders succeed again %.1f s after %s was turned on", resumed.Sub(on).Seconds(), second)

	d.removePadding()
	d.awaitHealthy()
}

// expectDatabaseWaitsFor checks that the leader has decided against a failover, and reports that.
func (d *drill) expectDatabaseWaitsFor(host string, since time.Time) {
	d.Helper()
	d.awaitOutput(`FailoverImpossible .*bring back node `+host, "events", "-n", "shop", "--for", "pvc/data")
	d.awaitOutput(`shop/data is waiting for node `+host+`.*bring back node `+host, "status")

	orders := d.customer.orders
	served := orders.filter(func(item customerItem) bool { return item.acknowledged() && item.sent.After(since) })
	if len(served) > 0 {
		d.Errorf("without a current copy of its database, the shop has accepted %s", orders.describe(served))
	}
}
