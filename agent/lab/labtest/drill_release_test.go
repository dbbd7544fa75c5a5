//go:build lab && hosts

package labtest

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// preview runs the shop's file as a copy of the shop, and deletes the copy.
func (d *drill) preview() {
	const host = "preview.example.com"
	d.Setenv("SHOP", host)

	d.customer.measureHarmless("preview", func() {
		start := time.Now()
		d.show("apply", "-f", drillFiles+"/compose.yaml", "-p", "preview", "--data-from", "shop", "--ttl", "1h", "--timeout", drillTimeout.String())
		d.expectPreview(d.customer, host, start)
		d.show("delete", "namespace", "preview")
	})
	d.awaitHealthy()
}

// expectPreview checks that the site at a host name has the customer's items from before start, and that
// its own items stay out of production.
func (d *drill) expectPreview(c *customer, host string, start time.Time) {
	d.Helper()
	for _, s := range c.streams() {
		if missing := s.missing(host, start); len(missing) > 0 {
			d.Errorf("the preview lacks %s", s.describe(missing))
		}
	}
	d.Logf("the preview has served production's data %.1f s after the apply began", time.Since(start).Seconds())

	const own = 0 // the customer's numbers start at 1
	for _, s := range c.streams() {
		d.check(s.put(host, own))
		if !s.stored(host)[own] {
			d.Errorf("the preview lacks one of its own %s", s.kind)
		}
		if s.stored(c.host)[own] {
			d.Errorf("production has one of the preview's %s", s.kind)
		}
	}
}

// undoBadMigration releases a version that drops a column, and returns to the earlier code and data.
func (d *drill) undoBadMigration() {
	uploads := d.customer.uploads
	var (
		newer  []customerItem
		undone string
	)

	d.customer.measure("bad migration, until its undo", func() {
		start := time.Now()
		defer d.customer.allowLoss(start) // the undo sets these items aside

		d.show("apply", "-f", drillFiles+"/compose.yaml", "-f", drillFiles+"/bad-release.yaml", "--timeout", drillTimeout.String())
		d.expectRelease("2")

		// Uploads do not use the database, so they show whether start-first has avoided an outage.
		released := time.Now()
		newer = uploads.awaitItems(released, 2*uploads.rate)
		if failures := uploads.failuresSince(start); len(failures) > 0 {
			d.Errorf("uploads have failed during the release:\n%s", describeFailures(uploads.kind, failures))
		}
		if len(d.customer.orders.failuresSince(released)) == 0 {
			d.Error("no order has failed after the migration")
		}

		undoStart := time.Now()
		undone = d.show("rollout", "undo", "-p", "shop", "--data", "--yes", "--timeout", drillTimeout.String())
		d.Logf("the undo took %.1f s", time.Since(undoStart).Seconds())
	})

	d.expectRelease("1")
	d.expectSetAside(undone, newer)
	d.show("rollout", "history", "-p", "shop")
	d.awaitHealthy()
}

func (d *drill) expectRelease(want string) {
	d.Helper()
	if got := strings.TrimSpace(d.skein("exec", "-n", "shop", "deploy/web", "--", "printenv", "RELEASE")); got != want {
		d.Errorf("the web service runs release %q, want %q", got, want)
	}
}

// expectSetAside checks that uploads have moved from the shop to the snapshot that an undo has printed.
func (d *drill) expectSetAside(printed string, uploads []customerItem) {
	d.Helper()
	snapshot := shipSetAside.FindStringSubmatch(printed)
	if snapshot == nil {
		d.Error("the undo names no snapshot with the newer data")
		return
	}
	dir := filepath.Join(d.TempDir(), "uploads")
	d.skein("cp", "-n", "shop", "uploads@"+snapshot[1]+":.", dir)

	live := d.customer.uploads.stored(drillShop)
	for _, item := range uploads {
		number := strconv.Itoa(item.number)
		if content, err := os.ReadFile(filepath.Join(dir, number)); string(content) != number {
			d.Errorf("upload %s in the snapshot: got %q (%v), want its number", number, content, err)
		}
		if live[item.number] {
			d.Errorf("upload %s was sent after the release, but is still in the shop", number)
		}
	}
}
