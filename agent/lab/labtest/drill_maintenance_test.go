//go:build lab && hosts

package labtest

import (
	"bufio"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"
)

// listServers prints the main processes of the shop and of PostgreSQL. It omits their children: a
// new backend has its parent's command line at first. With -H, ps lists parents first.
const listServers = `ps -eH -o pid=,ppid=,lstart=,args= |
	awk '/[s]hop.py|[l]isten_addresses/ { seen[$1]; if (!($2 in seen)) { $2 = ""; print } }'`

func (d *drill) upgrade() {
	containers := func() (all []string) {
		for _, host := range d.servers {
			all = append(all, d.ssh(host, listServers))
		}
		return all
	}
	before := containers()
	if all := strings.Join(before, "\n"); strings.Count(all, "shop.py") != 1 || strings.Count(all, "listen_addresses") != 1 {
		d.Errorf("want one shop and one database, got:\n%s", all)
	}

	o := d.customer.measure("upgrade", func() { d.cluster("upgrade", "--package", testPackages("next"), "--settle", "5s") })
	// The address may move while its agent restarts, which resets the open connections.
	failures := slices.Concat(o.orders.failures, o.uploads.failures)
	if slices.ContainsFunc(failures, func(item customerItem) bool { return errors.Is(item.err, errSiteStatus) }) {
		d.Error("the shop responded with errors during the upgrade")
	}

	for _, host := range d.servers {
		d.expectVersion("next", map[string]string{host: ".deb"})
	}
	if diff := cmp.Diff(before, containers()); diff != "" {
		d.Errorf("containers (-before +after):\n%s", diff)
	}
	d.awaitHealthy()
}

func (d *drill) reboot() {
	boots := map[string]string{}
	for _, host := range d.servers {
		boots[host] = d.ssh(host, readBootID)
	}

	d.customer.measure("reboot", func() { d.cluster("reboot") })
	for _, host := range d.servers {
		d.awaitBoot(host, boots[host])
	}
	d.expectNodes(d.servers...)
	d.awaitHealthy()
}

// fillDisk fills the disk of the database's host. The volume is thin, so it must fail over as soon as
// it needs room.
func (d *drill) fillDisk() {
	host := d.nodeOf("db")
	described, hasUploads := d.describeHost(host)
	grow := d.prepareGrowth()

	d.customer.measure("full disk of "+described, func() {
		if hasUploads { // no upload can be flushed while its volume waits for room
			defer d.customer.uploads.allowLoss(time.Now().Add(-unflushedWindow))
		}

		// The first line ensures that this is the host's own disk.
		d.ssh(host, fmt.Sprintf(`test $(df --output=size -B1G /var/lib | tail -n1) -le %d
			fallocate -l $(df --output=avail -B1 /var/lib | tail -n1) /var/lib/ballast || true
			head -c 100M /dev/zero 2>&1 >>/var/lib/ballast | grep 'No space left'`, drillDiskGiB))
		grow()

		d.awaitOutput(`shop/data.* failed over from `+host+` .*because the disk of node `+host+` is full`, "status")
		d.customer.awaitService(10)
		d.ssh(host, "rm /var/lib/ballast")
		d.customer.awaitService(2) // the uploads may have begun to fail over
	})

	d.customer.measure("recovery from the full disk", func() {
		d.removePadding()
		d.awaitHealthy()
	})
}

// prepareGrowth returns a function that makes the database's volume grow in the background, by more
// than it can have allocated. Orders alone may need no room for minutes. The command starts now,
// because that takes disk space too.
func (d *drill) prepareGrowth() (grow func()) {
	d.Helper()
	cmd := d.command("skein", "exec", "-n", "shop", "--stdin", "deploy/db", "--", "sh", "-c", "echo started; read -r line; "+writeDrillPadding(512))
	stdin, err := cmd.StdinPipe()
	d.check(err)
	stdout, err := cmd.StdoutPipe()
	d.check(err)
	var stderr strings.Builder
	cmd.Stderr = &stderr

	d.check(cmd.Start())
	d.Cleanup(func() {
		_ = cmd.Process.Kill() // the failover has usually ended it
		err := cmd.Wait()
		d.Logf("the command that made the volume grow has exited: %v\n%s", err, stderr.String())
	})
	_, err = bufio.NewReader(stdout).ReadString('\n')
	d.check(err)

	return func() {
		_, err := fmt.Fprintln(stdin)
		d.check(err)
	}
}
