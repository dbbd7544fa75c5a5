//go:build lab && hosts

package labtest

import (
	"fmt"
	"net/http"
	"slices"
	"time"
)

// installServers creates or extends the cluster, so that it consists of the hosts.
func (f *firm) installServers(hosts ...string) string {
	f.Helper()
	for _, host := range hosts {
		f.useRegistry(host)
	}
	f.servers = hosts
	return f.cluster(append([]string{"up", "--package", testPackages("current")}, hosts...)...)
}

// expectPublishedPorts requests a static file of each site from every server.
func (f *firm) expectPublishedPorts() {
	f.Helper()
	client := &http.Client{Transport: &http.Transport{DialContext: workstation().Dial, DisableKeepAlives: true}, Timeout: visitorTimeout}
	for _, host := range f.servers {
		for _, target := range []string{":8080/readme.html", ":8081/resources/src/startup/startup.js"} {
			if _, err := getBody(client, "http://"+publicAddress(host)+target); err != nil {
				f.Errorf("%s%s: %v", host, target, err)
			}
		}
	}
}

// grow adds two servers. The blog's files are still in place on the first.
func (f *firm) grow() {
	f.expectNoRestart(func() {
		f.measureHarmless("growth to three servers", func() {
			contains(f.lab, "the output", f.installServers("h1", "h2", "h3"), "Not everything would survive", "wordpress, if h1 fails")
		})
	})
}

// pullPlug cuts a server's power. Both sites must continue without it, and without a command.
func (f *firm) pullPlug(host string) {
	var roles []string
	if f.awaitCluster() == host {
		roles = append(roles, "leader")
	}
	if holdsDrillAddress(host) {
		roles = append(roles, "address")
	}
	for _, service := range [][2]string{{"blog", "db"}, {"blog", "wordpress"}, {"wiki", "mediawiki"}} {
		if f.nodeIn(service[0], service[1]) == host {
			roles = append(roles, service[1])
		}
	}

	cut := f.predictSurvival(host)
	timeline := f.startTimeline(host, f.blog, f.wiki)
	defer timeline.log()

	f.measure(fmt.Sprintf("power cut of %s %v", host, roles), func() {
		unflushed := time.Now().Add(-unflushedWindow)
		cut.kill()
		f.off[host] = true

		if slices.Contains(roles, "wordpress") {
			f.blog.uploads.allowLoss(unflushed)
		}
		if slices.Contains(roles, "mediawiki") {
			f.wiki.uploads.allowLoss(unflushed)
		}
	})
	f.awaitPrediction()
}

func (f *firm) pullPlugAndReturn(host string) {
	f.pullPlug(host)
	f.measure("return of "+host, func() {
		f.powerOn(host)
		f.awaitCluster()
		f.awaitOutput("No problems found", "status")
	})
}

// replaceServer loses a server for good, and adds an empty one.
func (f *firm) replaceServer(lost, spare string) {
	f.pullPlug(lost)
	f.measure("replacement of "+lost, func() {
		f.show("node", "rm", lost)
		f.installServers(append(f.running(), spare)...)
	})
	f.show("doctor", "failover")
}

// scheduleBackupsTo backs the cluster up over SFTP, to a host that does not run skein.
func (f *firm) scheduleBackupsTo(nas string) {
	f.destination = "sftp://admin@" + publicAddress(nas) + "/~/backups"
	refusal := f.try(f.scheduleCommand()...)
	f.authorizeOnNAS(nas, authorizedKeyLine.FindString(refusal.out+refusal.err))
	f.scheduleBackups()
}

// restoreOn loses all servers, and restores the last scheduled backup on an empty one.
func (f *firm) restoreOn(spare string) {
	backedUp := f.awaitBackup(time.Now())

	f.measure("total loss, until the restore on a new server", func() {
		f.killUnpredicted("all nodes fail together", f.running()...)
		f.blog.allowLoss(backedUp)
		f.wiki.allowLoss(backedUp)

		f.servers = []string{spare}
		f.useRegistry(spare)
		f.cluster("up", "--name", "restored", "--package", testPackages("current"), spare)
		f.show("backup", "restore", f.destination, "--passphrase-file", f.passphrase)
		f.show("backup", "resume", "--all")
	})

	f.expectNoRestart(func() {
		f.measureHarmless("apply after the restore", func() {
			f.applyProject("blog")
			f.applyProject("wiki")
		})
	})
	f.expectWordPress("6.8")
	f.expectMediaWiki("wiki", wikiHost, "1.39")
}
