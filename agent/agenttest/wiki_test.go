package agenttest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// A wiki is a project with one service and no health check. The name of a build selects its behavior;
// see wikiProgram. It uses the blog's namespace and commands.
type wiki struct {
	*blog
	mode, deadline, trial, mounts, options, services string // parts of wikiFile
}

const wikiFile = `
x-skein: {update: {mode: %s, window: "daily 00:00-23:59", min_age: 0, interval: 2s}, trial: {settle: 5s, deadline: %s, %s}}
volumes: {data: {}, cache: {x-skein: {mirrored: false}}, uploads: {x-skein: {writers: many}}}
services:
  web:
    image: registry.test/wiki:1
    restart: always
    expose: [8000]
    labels: {skein.dev/host: wiki.localhost, skein.dev/tls: "off"}
    volumes: [%s]
    %s
  %s
`

// lateFailure is longer than a trial of the wiki.
const lateFailure = 40 * time.Second

// The build "overloaded" closes connections without a response from overloadStart to overloadEnd.
const (
	overloadStart = 10 * time.Second
	overloadEnd   = 40 * time.Second
)

func wikiProgram(spec container.Spec) containertest.Process {
	_, build, _ := strings.Cut(spec.RootFS[0].Source, "#")
	started := time.Now()
	page := func(w http.ResponseWriter, _ *http.Request) {
		failsLate := build == "late500" && time.Since(started) > lateFailure
		switch {
		case build == "500", failsLate:
			w.WriteHeader(http.StatusInternalServerError)
		case build == "retitled":
			fmt.Fprint(w, "<html><title>Installation</title>")
		default:
			fmt.Fprint(w, "<html><title>Main page</title>")
		}
	}

	p := containertest.Process{Runs: containertest.Forever, Ports: []uint16{8000}, Dial: containertest.HTTP(8000, http.HandlerFunc(page))}
	switch {
	case spec.ID.Name == "task" && build == "badtask":
		return containertest.Process{Runs: time.Second, Code: 1}
	case spec.ID.Name == "task":
		return containertest.Process{Runs: time.Second}
	case spec.ID.Name == "tftp" && build == "silent":
		return containertest.Process{Runs: containertest.Forever, UDPPorts: []uint16{41234}}
	case spec.ID.Name == "tftp":
		return containertest.Process{Runs: containertest.Forever, UDPPorts: []uint16{69}}
	case build == "closed": // the judge ignores a sample without any CPU time
		return containertest.Process{Runs: containertest.Forever, Usage: container.Usage{CPU: time.Millisecond}}
	case build == "unhealthy":
		p.Exec = func(context.Context, container.ExecSpec) (int, error) { return 1, nil }
	case build == "overloaded":
		serve := p.Dial
		p.Dial = func(network, address string) (net.Conn, error) {
			if age := time.Since(started); age < overloadStart || age > overloadEnd {
				return serve(network, address)
			}
			client, server := net.Pipe()
			return client, server.Close()
		}
	case build == "exits", slices.Contains(spec.Env, "BROKEN=1"):
		p.Runs = 200 * time.Millisecond
		p.Code = 1
	case build == "crashing":
		p.Runs = lateFailure
		p.Code = 2
	}
	return p
}

// inWiki starts a cluster of one node with a notification target, and calls script.
func inWiki(t *testing.T, script func(*wiki)) {
	t.Helper()
	t.Parallel()
	skipIfShort(t)

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w := &wiki{blog: &blog{shop: newShop(ctx, t, 1), test: t}, mode: "auto", deadline: "20s"}
		defer w.shutDown(cancel)

		for _, m := range w.machines {
			m.driver = containertest.New(func(spec container.Spec) containertest.Process {
				w.start(m, spec) // records the instance
				return wikiProgram(spec)
			})
		}
		w.form(len(w.machines))
		w.owner = shopUser{name: "owner", token: w.admin, dir: w.dir}
		w.run(w.owner, "volume", "mirror", "--default")
		w.addWebhook(time.Minute)
		w.push("first")
		script(w)
	})
}

func (w *wiki) push(build string) { w.registry.push("wiki:1", build) }

func (w *wiki) launchWith(flags ...string) *command {
	return w.launch(w.owner, append([]string{"apply", "--allow", "-p", blogName, "-f", w.composeFile()}, flags...)...)
}

func (w *wiki) composeFile() (path string) {
	return w.writeFile("compose.yaml", fmt.Sprintf(wikiFile, w.mode, w.deadline, w.trial, w.mounts, w.options, w.services))
}

func (w *wiki) awaitBuild(build string) {
	w.await("the wiki runs the build "+build, func() string {
		if web := w.containers(shopWeb); len(web) != 1 || !strings.Contains(web[0], "#"+build) {
			return fmt.Sprint("it runs ", web)
		}
		return ""
	})
}

// expectOneIncident checks that the target has received one message other than notices.
func (w *wiki) expectOneIncident(parts ...string) {
	w.test.Helper()
	var messages []string
	for _, m := range w.webhook.received() {
		if m.Status != delivery.Notice {
			messages = append(messages, m.Status+": "+m.Summary)
		}
	}

	w.test.Logf("the messages are %q", messages)
	if len(messages) != 1 {
		w.test.Fatal("want one message")
	}
	w.expectText(messages[0], parts...)
}
