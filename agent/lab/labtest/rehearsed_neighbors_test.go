//go:build lab

package labtest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// With a mirrored volume, only the blocked download makes the trial repeat.
func TestRehearsalIsRepeatedForAPlugin(t *testing.T) {
	l := startScriptLab(t, 1)
	l.scriptedProject("store", t.TempDir()+":/data").deploy("echo calendar >/data/index.html")

	for project, storage := range map[string]string{"on-host": t.TempDir(), "on-volume": "mirrored"} {
		app := l.scriptedProject(project, storage+":/data")
		app.deploy("echo welcome >/data/index.html")
		app.trial("[ -e /data/plugin ] || wget -qO /data/plugin http://store/ || echo disabled >/data/plugin", applyPassed)
		app.awaitFile("plugin", "calendar")
	}
}

func TestRehearsalLetsAWorkerDeliverEachJobOnce(t *testing.T) {
	// The worker drops a job that it cannot deliver. The argument is the number of jobs that it takes.
	const worker = `echo welcome >/data/index.html
		[ -e /data/queue ] || seq 9 >/data/queue
		for job in $(head -n %d /data/queue); do
			echo %s $job | nc mail 25 | grep ok || echo dropped $job
			sed -i 1d /data/queue
		done &`

	l := startScriptLab(t, 1)
	mail := l.scriptedProject("mail", l.siteDirectory()+":/data")
	mail.deploy(`nc -ll -p 25 -e sh -c 'read sender job; echo $job >>/data/$sender; echo ok' &`)

	for project, storage := range map[string]string{"on-host": t.TempDir(), "on-volume": "mirrored"} {
		app := l.scriptedProject(project, storage+":/data")
		app.deploy(fmt.Sprintf(worker, 3, project))
		app.awaitFile("queue", "4 5 6 7 8 9")

		app.trial(fmt.Sprintf(worker, 9, project), applyPassed)
		app.awaitFile("queue", "")
		mail.awaitFile(project, "1 2 3 4 5 6 7 8 9")
	}
}

func TestRehearsalOfOwnProxyGivesUpEarly(t *testing.T) {
	// The arguments are a version and the upstream server.
	const nginx = `cat >/etc/nginx/sites-enabled/default <<-END
		server {
			listen 80;
			resolver $(sed -n 's/^nameserver //p' /etc/resolv.conf);
			set \$site blog.blog.svc.cluster.local;
			location /version { return 200 "%d"; }
			location / { proxy_pass http://%s; }
		}
		END
		exec nginx -g 'daemon off;'`

	l := startScriptLab(t, 1)
	l.skein("image", "import", cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images")+"/nginx.tar")
	l.scriptedProject("blog", l.siteDirectory()+":/data").deploy("true")

	// nginx resolves a plain name when it starts, and a variable for each request.
	for project, upstream := range map[string]string{"static": "blog", "dynamic": `\$site`} {
		proxy := l.scriptedProject(project, "mirrored:/data")
		proxy.image = "nginx:1.22"
		proxy.deploy(fmt.Sprintf(nginx, 1, upstream))
		proxy.awaitFile("", "welcome")

		start := time.Now()
		proxy.trial(fmt.Sprintf(nginx, 2, upstream), applyUndone, "cannot reach blog:80", `set "trial: {isolate: false}"`)
		if took := time.Since(start); took > time.Minute {
			t.Errorf("%s: the trial gave up after %v, want at most a minute", project, took)
		}
		proxy.awaitFile("version", "1")
		proxy.awaitFile("", "welcome")

		proxy.options += ", isolate: false"
		proxy.trial(fmt.Sprintf(nginx, 2, upstream), applyPassed, "the trial passed")
		proxy.awaitFile("version", "2")
		proxy.awaitFile("", "welcome")
	}
}

func TestRehearsalWhoseSecondRunFails(t *testing.T) {
	l := startScriptLab(t, 1)
	notifications := l.addWebhookTarget(l.client(updatedOutside), updatedOutside)
	l.scriptedProject("store", l.siteDirectory()+":/data").deploy("true")
	dir := l.siteDirectory()
	app := l.scriptedProject("app", dir+":/data")
	app.deploy("true")

	// Only the front page breaks, so the log would be served if the project opened.
	const breaksOnline = `echo migrated >>/data/log
		if wget -qO- http://store/; then echo incompatible plugin; rm -f /data/index.html; fi`
	app.trial(breaksOnline, applyFailed, "was not undone", "stays closed", "incompatible plugin")
	contains(l, "status", l.try("status").out, "project app stays closed")
	if got := l.try("rollout", "abort", "-n", "app"); got.code == 0 {
		t.Errorf("the second run was aborted:\n%s%s", got.out, got.err)
	}
	if _, err := app.fetch("log", 2*time.Second); err == nil {
		t.Error("a visitor has reached the closed project")
	}

	givesChoices := func(m delivery.Message) bool {
		return strings.Contains(m.Text(), "stays closed") && strings.Contains(m.Text(), "skein rollout undo")
	}
	l.await(drillTimeout, "a notification with the choices", func() string {
		if got := notifications(); !slices.ContainsFunc(got, givesChoices) {
			return fmt.Sprintf("got %+v", got)
		}
		return ""
	})

	app.deploy("echo welcome >/data/index.html; echo fixed >>/data/log")
	app.awaitFile("log", "old migrated fixed")
	l.expectHostFile(dir+"/log", "old migrated fixed")
}
