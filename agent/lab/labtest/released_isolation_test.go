//go:build lab

package labtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
)

// The projects of TestUpgradeFromReleaseIsolatesProjectsOnRequest.
const (
	// openShop is used by the project "blog". The arguments are more keys for web and for the file.
	openShop = `
services:
  web: {image: "skein/demo:v1", %s}
%s`
	// openWiki is used by a Deployment in the namespace "default". The argument is its version.
	openWiki = `
services:
  web: {image: "skein/demo:v1", environment: {VERSION: "%d"}}
  front: {image: "skein/demo:v1", ports: ["8090:8080"]}
`
	clientProject = `services: {app: {image: "skein/demo:v1"}}`
)

func TestUpgradeFromReleaseIsolatesProjectsOnRequest(t *testing.T) {
	current := bin
	bin = releasedBin(t, release070)
	t.Cleanup(func() { bin = current })

	l := startLab(t, 3)
	l.awaitCluster()
	shop := fmt.Sprintf(openShop, "", "")
	wiki := fmt.Sprintf(openWiki, 2)
	l.applyAs(0, "shop", shop)
	l.applyAs(0, "wiki", fmt.Sprintf(openWiki, 1))
	l.applyAs(0, "wiki", wiki)
	l.applyAs(0, "blog", clientProject)
	l.applyAs(0, "stranger", clientProject)
	l.skein("run", "monitor", "--image", "skein/demo:v1")

	blog := l.onlyPodOf("blog", "app")
	stranger := l.onlyPodOf("stranger", "app")
	monitor := l.onlyPodOf("default", "monitor")
	shopWeb := l.resolveIn(blog, "web.shop.svc") + ":8080"
	wikiWeb := l.resolveIn(monitor, "web.wiki.svc.cluster.local") + ":8080"
	node := place.Node(name, "n1")

	l.onlyPodOf("wiki", "web") // its first version has exited
	containers := pids(t, threeNodes...)
	expectNoRestart := func() {
		l.Helper()
		if diff := cmp.Diff(containers, pids(t, threeNodes...)); diff != "" {
			l.Errorf("processes in containers (-before +after):\n%s", diff)
		}
	}
	connections := []func() error{
		l.holdConnection(blog, shopWeb), l.holdConnection(monitor, wikiWeb), l.holdConnection(place.Node(name, "switch"), "10.213.0.1:8090"),
	}

	l.step("the upgrade changes no connection", func() {
		bin = current
		program := filepath.Join(current, "skeind")
		for _, node := range threeNodes {
			l.reload(node, program, l.programVersion(program))
		}
		l.await(2*time.Minute, "status to report the open projects", func() string {
			got := l.try("status", "--check")
			if got.code == 0 || !strings.Contains(got.out, "blog, shop, stranger, wiki accept connections from all other projects") {
				return got.out + got.err
			}
			return ""
		})

		l.expectConnects(true, blog, shopWeb)
		l.expectConnects(true, monitor, wikiWeb)
		l.expectConnects(false, node, "[::1]:8090")
		expectNoRestart()
	})

	l.step("a NetworkPolicy admits a Deployment", func() {
		printed := l.awaitRefusal("wiki", wiki, "monitor in namespace default")
		l.apply(regexp.MustCompile(`(?s)apiVersion: .*?\n\n`).FindString(printed), "-n", "wiki")
		l.applyAs(0, "wiki", wiki)

		l.expectConnects(false, stranger, wikiWeb)
		l.expectConnects(true, monitor, wikiWeb)
		l.expectConnects(false, node, "[::1]:8090")
		expectNoRestart()
	})

	l.step("IPv6 opens on request", func() {
		l.applyAs(0, "wiki", wiki, "--yes")
		l.expectConnects(true, node, "[::1]:8090")
		expectNoRestart()

		for _, end := range connections {
			l.check(end())
		}
	})

	l.step("an undo keeps the isolation", func() {
		l.show("rollout", "undo", "-p", "wiki", "--to-revision", "1")
		l.expectConnects(true, monitor, wikiWeb)
		l.expectConnects(false, stranger, wikiWeb)
	})

	l.step("a network admits a project", func() {
		printed := l.awaitRefusal("shop", shop, "app in namespace blog")
		declaration := regexp.MustCompile(`networks:\n.*\n`).FindString(printed)
		l.applyAs(0, "shop", fmt.Sprintf(openShop, "networks: [default, blog_default]", declaration))

		l.expectConnects(true, blog, shopWeb)
		l.expectConnects(false, stranger, shopWeb)
	})

	l.step("status is clean once all projects are isolated", func() {
		l.applyAs(0, "blog", clientProject)
		l.applyAs(0, "stranger", clientProject)
		l.await(recoveryTimeout, "status to find no problem", func() string {
			if got := l.try("status", "--check"); got.code != 0 {
				return got.out + got.err
			}
			return ""
		})
		l.expectConnects(true, blog, shopWeb)
	})
}

func (l *lab) tryApplyAs(project, file string, flags ...string) result {
	l.Helper()
	dir := l.writeProjectFiles(map[string]string{"compose.yaml": file})
	return l.try(append([]string{"apply", "-f", dir, "-p", project}, flags...)...)
}

// applyAs applies a Compose file under a project's name, checks the exit code, and returns the output.
func (l *lab) applyAs(wantCode int, project, file string, flags ...string) string {
	l.Helper()
	got := l.tryApplyAs(project, file, flags...)
	l.Logf("$ skein apply -p %s %s\n%s%s", project, strings.Join(flags, " "), got.out, got.err)
	if got.code != wantCode {
		l.Fatalf("exit code %d, want %d", got.code, wantCode)
	}
	return got.out + got.err
}

// awaitRefusal returns the output of an apply that stops because of a client. The nodes report new
// clients with a delay, so it first waits until a dry run names the client.
func (l *lab) awaitRefusal(project, file, client string) string {
	l.Helper()
	l.await(time.Minute, "a dry run to name "+client, func() string {
		got := l.tryApplyAs(project, file, "--dry-run")
		if !strings.Contains(got.err, client) {
			return got.out + got.err
		}
		return ""
	})

	printed := l.applyAs(1, project, file)
	contains(l, "the refusal", printed, client, "nothing was changed")
	return printed
}

// onlyPodOf waits until an application has exactly one Pod, and returns its network namespace.
func (l *lab) onlyPodOf(namespace, app string) place.Place {
	l.Helper()
	var list corev1.PodList
	l.await(recoveryTimeout, "one Pod of "+app, func() string {
		l.object(&list, "pods", "-n", namespace, "-l", "app="+app)
		return cmp.Diff(1, len(list.Items))
	})
	return place.Pod(name, list.Items[0].Spec.NodeName, string(list.Items[0].UID))
}

func (l *lab) resolveIn(from place.Place, host string) string {
	l.Helper()
	addresses, err := from.Resolver().LookupIP(l.Context(), "ip4", host+".")
	l.check(err)
	return addresses[0].String()
}

// expectConnects waits until a request succeeds, or until it fails.
func (l *lab) expectConnects(want bool, from place.Place, address string) {
	l.Helper()
	client := from.Client(false)
	client.Timeout = 3 * time.Second
	l.await(10*time.Second, fmt.Sprintf("access to %s to be %v", address, want), func() string {
		res, err := client.Get("http://" + address + "/healthz")
		if err == nil {
			err = res.Body.Close()
		}
		if (err == nil) != want {
			return fmt.Sprint("the request returned ", err)
		}
		return ""
	})
}

// holdConnection keeps sending requests over one connection. end closes it, and returns the first error.
func (l *lab) holdConnection(from place.Place, address string) (end func() error) {
	l.Helper()
	l.expectConnects(true, from, address)
	conn, err := from.Dial(l.Context(), "tcp4", address)
	l.check(err)

	ctx, cancel := context.WithCancel(l.Context())
	var failure error
	var requests sync.WaitGroup
	requests.Go(func() {
		defer conn.Close()
		for failure == nil && ctx.Err() == nil {
			failure = requestOver(conn)
			time.Sleep(100 * time.Millisecond)
		}
	})

	return func() error {
		cancel()
		requests.Wait()
		if failure != nil {
			return fmt.Errorf("the connection to %s broke: %w", address, failure)
		}
		return nil
	}
}

func requestOver(conn net.Conn) error {
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: web\r\n\r\n"); err != nil {
		return err
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	return res.Body.Close() // reads the rest
}
