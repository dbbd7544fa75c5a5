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
	const (
		host = "preview.example.com"
		own  = 0 // the customer's numbers start at 1
	)
	d.Setenv("SHOP", host)

	d.customer.measureHarmless("preview", func() {
		start := time.Now()
		d.show("apply", "-f", drillFiles+"/compose.yaml", "-p", "preview", "--data-from", "shop", "--ttl", "1h", "--timeout", drillTimeout.String())
		for _, s := range d.customer.streams() {
			if missing := s.missing(host, start); len(missing) > 0 {
				d.Errorf("the preview lacks %s", s.describe(missing))
			}
		}
		d.Logf("the preview has served the shop's data %.1f s after the apply began", time.Since(start).Seconds())

		for _, s := range d.customer.streams() {
			resp, err := s.put(host, own)
			d.check(err)
			d.check(resp.Body.Close())
			if inPreview, inShop := s.stored(host)[own], s.stored(drillShop)[own]; !inPreview || inShop {
				d.Errorf("one of the preview's own %s: in the preview = %t, in the shop = %t; want it only in the preview", s.kind, inPreview, inShop)
			}
		}

		d.show("delete", "namespace", "preview")
	})
	d.awaitHealthy()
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
