//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// incidentProject takes the project's name and whether its volumes are mirrored.
const incidentProject = `
name: %[1]s
services:
  web:
    image: skein/demo:v1
    restart: always
    stop_grace_period: 1s
    labels: {skein.dev/host: %[1]s.test, skein.dev/port: "8080", skein.dev/tls: "off"}
    volumes: [data:/data, uploads:/uploads]
volumes:
  data: {x-skein: {mirrored: %[2]t, size: 64M}}
  uploads: {x-skein: {mirrored: %[2]t, size: 64M}}
`

// TestPowerCutSendsOneMessage cuts the power of the leader, which runs two projects that fail over and
// one that cannot.
func TestPowerCutSendsOneMessage(t *testing.T) {
	l := startLab(t, 3)
	victim := l.awaitCluster()
	survivor := l.other(victim)
	site := &testSite{lab: l, addrs: map[string]string{survivor: l.nodes()[survivor].Status.Addresses[0].Address}}
	client := site.client(survivor, survivor)

	others := []string{survivor, l.other(victim, survivor)}
	projects := map[string]bool{"shop": true, "wiki": true, "blog": false}
	for _, node := range others {
		l.skein("cordon", node)
	}
	for name, mirrored := range projects {
		file := filepath.Join(l.TempDir(), "compose.yaml")
		l.check(os.WriteFile(file, fmt.Appendf(nil, incidentProject, name, mirrored), 0o600))
		l.skein("apply", "-f", file, "--timeout", mirrorTimeout.String())
	}
	for _, node := range others {
		l.skein("uncordon", node)
	}
	l.awaitProblems(mirrorTimeout)
	await, received := l.receiveNotifications(survivor)

	var visitors sync.WaitGroup
	t.Cleanup(visitors.Wait)
	for name := range projects {
		visitors.Go(func() {
			for t.Context().Err() == nil {
				getBody(client, "http://"+name+".test/")
				time.Sleep(500 * time.Millisecond)
			}
		})
	}

	problem := "node/" + victim + ":down"
	l.lab("kill", victim)
	firing := await(delivery.Firing, problem)
	l.lab("heal")
	l.awaitProblems(mirrorTimeout)
	resolved := await(delivery.Resolved, problem)

	var got []string
	for _, m := range received() {
		t.Logf("%s\n%s", m.Title(), m.Text())
		got = append(got, m.Status)
	}
	if !slices.Equal(got, []string{delivery.Firing, delivery.Resolved}) {
		t.Errorf("got the messages %q, want one and its resolution", got)
	}
	contains(l, "the title", firing.Title(), "node "+victim+" is not ready (disrupted: blog; recovered: shop, wiki)")
	for _, want := range []string{"visitors of blog.test got an error", "visitors of shop.test got", "wiki/uploads failed over", "no flushed write was lost"} {
		contains(l, "the message", firing.Text(), want)
	}
	contains(l, "the resolution", resolved.Text(), "project blog recovered")
}

// fragileProject takes the command of its migration. Its services crash while /data/broken exists.
const fragileProject = `
name: shop
services:
  migrate:
    image: shell:1
    command: [sh, -c, %q]
    volumes: [data:/data]
  web: &service
    image: shell:1
    restart: always
    command: [sh, -c, "until test -e /data/broken; do sleep 1; done; exit 1"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data]
  worker: *service
volumes:
  data: {x-skein: {mirrored: true, size: 64M, writers: many}}
`

// TestOnlyFailureAfterTrialNotifies checks that a long trial that is undone sends nothing, and that two
// services that fail after the next trial send one message.
func TestOnlyFailureAfterTrialNotifies(t *testing.T) {
	l := startShellLab(t)
	file := filepath.Join(l.TempDir(), "compose.yaml")
	setMigration := func(command string) { l.check(os.WriteFile(file, fmt.Appendf(nil, fragileProject, command), 0o600)) }
	setMigration("true")
	l.skein("apply", "-f", file, "--timeout", mirrorTimeout.String())
	l.awaitProblems(mirrorTimeout)
	_, received := l.receiveNotifications("n2")

	setMigration("sleep 75; exit 1")
	l.expectError(4, "the trial had to kill", "apply", "--trial", "-f", file) // the shells have no signal handler
	status := l.show("status", "--check", "-n", "shop")
	contains(l, "status", status, "the trial of project shop failed and was undone")
	if strings.Contains(status, "not rolled back") {
		t.Errorf("status warns about the data:\n%s", status)
	}

	l.await(time.Minute, "the release of the undo to end", func() string {
		if text := l.skein("status"); strings.Contains(text, "is applying") {
			return text
		}
		return ""
	})
	setMigration("echo migrated")
	l.skein("apply", "--trial", "-f", file)
	l.show("rollout", "history", "-p", "shop")
	l.skein("exec", "deploy/web", "-n", "shop", "--", "sh", "-c", "echo >/data/broken")
	l.await(3*time.Minute, "a notification", func() string {
		if len(received()) == 0 {
			return "got none"
		}
		return ""
	})
	time.Sleep(15 * time.Second) // for another sample

	firing := received()[0]
	t.Logf("%s\n%s", firing.Title(), firing.Text())
	for _, want := range []string{"shop/web", "shop/worker", "Run: skein rollout undo --data", "sets aside everything written to data"} {
		contains(l, "the message", firing.Text(), want)
	}
	if all := received(); len(all) != 1 {
		t.Errorf("got the messages %+v, want one", all)
	}
}
