//go:build lab && hosts

package labtest

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// A pausableTransport sends no request while it is locked.
type pausableTransport struct {
	sync.RWMutex
	next http.RoundTripper
}

func (p *pausableTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	p.RLock()
	defer p.RUnlock()
	return p.next.RoundTrip(req)
}

// TestHostsGrowFromOneToThree takes the drill's shop from one server to three. No step may lose an order.
func TestHostsGrowFromOneToThree(t *testing.T) {
	d := startDrill(t, []string{"h1"}, []string{"h2", "h3"})
	d.require("install one server", d.install)

	transport := &pausableTransport{next: d.transport()}
	d.customer = d.startCustomer(transport, 10*time.Second)
	defer d.customer.report()
	d.require("one copy is no problem", d.expectQuietSingleServer)

	d.require("undo a migration", func() {
		d.customer.measure("bad migration, until its undo", func() {
			// The undo would set aside the orders that arrive between the snapshot and the migration.
			transport.Lock()
			defer transport.Unlock()

			d.show("apply", "-f", drillFiles+"/compose.yaml", "-f", drillFiles+"/bad-release.yaml", "--timeout", drillTimeout.String())
			if d.try("exec", "-n", "shop", "deploy/db", "--", "psql", "-U", "postgres", "-c", "select item from orders").code == 0 {
				d.Error("the migration has not dropped the column")
			}
			d.show("rollout", "undo", "-p", "shop", "--data", "--yes", "--timeout", drillTimeout.String())
		})
		d.expectRelease("1")
	})

	d.require("cut the power", func() {
		d.customer.measure("power cut of the only server", func() {
			start := time.Now()
			d.killUnpredicted("it is the only node", "h1")
			d.customer.uploads.allowLoss(start.Add(-unflushedWindow))
			d.powerOn("h1")
		})
		d.awaitOutput("No problems found", "status")
	})

	d.require("add two servers", d.growToThree)
	d.require("pull the first server's plug", func() { d.failOver("h1") })
}

func (d *drill) expectQuietSingleServer() {
	d.customer.awaitService(2)
	d.awaitOutput(`(?s)one copy.*one copy`, "volume", "ls", "-n", "shop")
	d.awaitOutput("No problems found", "status")

	for _, args := range [][]string{{"status"}, {"volume", "ls"}, {"apply", "-f", drillFiles + "/compose.yaml"}} {
		printed := d.show(args...)
		for _, text := range []string{"(!)", "mirror", "current cop", survivalWarning} {
			if strings.Contains(printed, text) {
				d.Errorf("skein %s prints %q", args[0], text)
			}
		}
	}
	for line := range strings.Lines(d.show("events", "-n", "shop", "--for", "pvc/data")) {
		if strings.Contains(line, "Warning") {
			d.Errorf("the claim has the Event %s", line)
		}
	}
}

func (d *drill) growToThree() {
	containers := func() string {
		return d.skein("get", "pods", "-n", "shop", "-o", "jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].state.running.startedAt}")
	}
	before := containers()

	d.servers = []string{"h1", "h2", "h3"}
	d.customer.measureHarmless("growth to three servers", func() {
		printed := d.cluster("up", "--package", testPackages("current"), "h1", "h2", "h3")
		contains(d.lab, "the output", printed, "Everything would survive", "shop/db, shop/web", "shop/data, shop/uploads")
		contains(d.lab, "the volumes", d.show("volume", "ls", "-n", "shop"), "h2: in sync", "h3: in sync")
	})

	if after := containers(); after != before {
		d.Errorf("the containers have changed from %q to %q", before, after)
	}
}
