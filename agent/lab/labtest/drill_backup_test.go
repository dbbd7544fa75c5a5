//go:build lab && hosts

package labtest

import (
	"encoding/json"
	"time"
)

// awaitBackup waits for a scheduled backup that starts after a time, checks that it is complete, and
// returns its start.
func (d *drill) awaitBackup(after time.Time) (start time.Time) {
	d.Helper()
	after = after.Truncate(time.Second)

	d.await(2*drillTimeout, "a scheduled backup", func() string {
		var backups struct {
			Items []struct {
				Time            time.Time
				Incomplete      bool
				UnfrozenVolumes int
			}
		}
		d.check(json.Unmarshal([]byte(d.skein("backup", "ls", d.destination, "-o", "json")), &backups))
		if len(backups.Items) == 0 || backups.Items[0].Time.Before(after) {
			time.Sleep(2 * time.Second) // the commands are expensive
			return d.try("backup", "schedules").out + "."
		}

		newest := backups.Items[0]
		if newest.Incomplete || newest.UnfrozenVolumes > 0 {
			d.Errorf("the newest backup is %+v, want a complete and consistent one\n%s", newest, d.try("backup", "schedules").out)
		}
		start = newest.Time
		return ""
	})
	return start
}

// backUpWithoutNode turns the database's host off for good, and waits for the next backup.
func (d *drill) backUpWithoutNode() {
	host := d.nodeOf("db")
	d.failOver(host)
	d.customer.measureHarmless("backup while "+host+" is down", func() { d.backedUp = d.awaitBackup(time.Now()) })
}

// replace loses all hosts, and restores the last scheduled backup on empty ones. After
// backUpWithoutNode, this checks the data of a backup that was created while a node was down.
func (d *drill) replace(spares []string) {
	if d.backedUp.IsZero() {
		d.backedUp = d.awaitBackup(time.Now())
	}

	var resumed time.Time
	d.customer.measure("total loss, until the restore on new hosts", func() {
		d.killUnpredicted("all nodes fail together", d.running()...)
		d.customer.allowLoss(d.backedUp)

		d.servers = spares
		d.cluster(append([]string{"up", "--name", "restored", "--package", testPackages("next")}, spares...)...)
		d.show("backup", "restore", d.destination, "--passphrase-file", d.passphrase)
		resumed = time.Now()
		d.show("backup", "resume", "--all")
	})

	d.awaitHealthy()
	d.show("doctor", "failover")
	d.awaitBackup(resumed)
}
