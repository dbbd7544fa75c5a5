//go:build lab && hosts

package labtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	blogHost = "blog.example.com"
	wikiHost = "wiki.example.com"

	// visitorTimeout is long enough for a request that the router holds during a trial.
	visitorTimeout = 90 * time.Second
)

// A firm runs WordPress with MariaDB as the project "blog", and MediaWiki with SQLite as "wiki".
type firm struct {
	*drill
	dir           string // has a directory for each project
	registry      string // the address to push to
	applyFlags    []string
	notifications func() []delivery.Message
	blog, wiki    *customer
	balancer      *balancer
	dockerHost    string // the host whose Docker runs the projects, or "" while skein does
}

// TestYear takes two programs that know nothing of skein, with ordinary Compose files, through the events
// of a year, which starts and ends on Docker. Visitors post and upload throughout, and each step verifies
// everything that was acknowledged.
func TestYear(t *testing.T) {
	f := startFirm(t, []string{"h2", "h3", "h4", "h5", "h6"}, "--image", "../../../.cache/docker-hosts")
	defer f.logNotifications()

	// The visitors and the webhook would end with a subtest.
	f.openBlogOnDocker()
	f.blog.measureHarmless("installation of skein beside Docker", f.installSkein)
	f.require("move in", f.moveIn)
	f.openWiki()

	f.step("first backup", func() { f.measureHarmless("first backup", func() { f.scheduleBackupsTo("h6") }) })
	f.step("typo", f.undoTypo)
	f.step("broken update", f.receiveBrokenUpdate)
	f.step("good update and its undo", f.undoGoodUpdate)
	f.require("growth", f.grow)
	f.step("conversion", f.mirrorBlogFiles)
	f.step("power cut of h1", func() { f.pullPlugAndReturn("h1") })
	f.step("power cut of h2", func() { f.pullPlugAndReturn("h2") })
	f.step("replacement of h3", func() { f.replaceServer("h3", "h4") })
	f.step("preview", f.previewUpgrade)
	f.step("upgrade and undo", f.undoUpgrade)
	f.step("total loss", func() { f.restoreOn("h5") })
	f.require("move back", func() { f.moveBack("h5") })
}

// startFirm starts the empty server h1 and some spares, passing flags to "lab hosts up".
func startFirm(t *testing.T, spares []string, flags ...string) *firm {
	f := &firm{drill: startDrill(t, []string{"h1"}, spares, flags...), dir: t.TempDir()}
	f.check(os.CopyFS(f.dir, os.DirFS("testdata/year")))
	f.startRegistry()
	f.startBalancer()
	return f
}

// installSkein creates a cluster on h1.
func (f *firm) installSkein() {
	f.installServers("h1")
	f.configureRouter("blog,wiki,preview")
	f.notifications = f.addWebhookTarget(place.Node(name, "switch"), drillServices)
}

// openBlog installs the blog in skein, and starts its visitors.
func (f *firm) openBlog() {
	f.writeBlogVariables()
	f.applyProject("blog")
	f.visitBlog(f.completeBlogInstaller())
}

func (f *firm) visitBlog(session wordpressSession) {
	f.blog = f.visit(blogHost, f.transport(), visitorTimeout,
		&customerStream{kind: "posts", rate: 1, store: wordpressPosts{session}},
		&customerStream{kind: "uploads", rate: 1, store: wordpressMedia{session}})
	f.Cleanup(f.blog.report)
}

// openWiki installs the wiki in skein, and starts its visitors.
func (f *firm) openWiki() {
	f.installWiki()

	// SQLite has one writer at a time, and MediaWiki does not recover from a long queue of them. The
	// second request continues while the first waits for a server that has lost power.
	f.wiki = f.visit(wikiHost, f.transport(), visitorTimeout,
		&customerStream{kind: "posts", rate: 1, store: wikiPages{}, maxOpen: 2},
		&customerStream{kind: "uploads", rate: 1, store: wikiFiles{}, maxOpen: 2})
	f.Cleanup(f.wiki.report)
}

// step runs a subtest, after which the cluster must be healthy.
func (f *firm) step(title string, run func()) {
	f.require(title, func() {
		run()
		if len(f.servers) > 1 {
			f.awaitCluster()
			f.awaitOutput(`(?s)(: in sync.*){6}`, "volume", "ls") // each of the six volumes has one mirror
		}
		f.awaitOutput("No problems found", "status")
		f.expectPublishedPorts()
	})
}

// measure records the outage of both sites during an action, and verifies their data.
func (f *firm) measure(what string, action func()) {
	f.Helper()
	f.blog.measure(what, func() { f.wiki.measure(what, action) })
}

// measureHarmless is like measure, for an action during which no request may fail.
func (f *firm) measureHarmless(what string, action func()) {
	f.Helper()
	f.blog.measureHarmless(what, func() { f.wiki.measureHarmless(what, action) })
}

// measureWiki is like measure, for an action during which no request to the blog may fail.
func (f *firm) measureWiki(what string, action func()) {
	f.Helper()
	f.blog.measureHarmless(what, func() { f.wiki.measure(what, action) })
}

// in runs skein in a project's directory, and logs and returns its output. The command must succeed.
func (f *firm) in(project string, args ...string) string {
	f.Helper()
	cmd := f.command("skein", args...)
	cmd.Dir = filepath.Join(f.dir, project)
	got := f.do(cmd)

	f.Logf("%s$ skein %s\n%s%s", project, strings.Join(args, " "), got.out, got.err)
	if got.code != 0 {
		f.Fatalf("exit code %d", got.code)
	}
	return got.out + got.err
}

// applyProject applies the Compose file in a project's directory.
func (f *firm) applyProject(project string, flags ...string) string {
	f.Helper()
	return f.in(project, slices.Concat([]string{"apply", "-f", ".", "--timeout", "10m"}, f.applyFlags, flags)...)
}

// containers identifies the containers that are running.
func (f *firm) containers() string {
	return f.skein("get", "pods", "-A", "-o", "jsonpath={.items[*].metadata.name} {.items[*].status.containerStatuses[*].state.running.startedAt}")
}

// expectNoRestart checks that an action restarts no container.
func (f *firm) expectNoRestart(action func()) {
	f.Helper()
	before := f.containers()
	action()
	if after := f.containers(); after != before {
		f.Errorf("the containers have changed from %q to %q", before, after)
	}
}

func (f *firm) readFile(path string) string {
	f.Helper()
	content, err := os.ReadFile(filepath.Join(f.dir, path))
	f.check(err)
	return string(content)
}

func (f *firm) writeFile(path string, lines ...string) {
	f.Helper()
	f.check(os.WriteFile(filepath.Join(f.dir, path), []byte(strings.Join(lines, "\n")), 0o644))
}

// edit replaces a text in one of the owner's files.
func (f *firm) edit(path, from, to string) {
	f.Helper()
	content := f.readFile(path)
	if !strings.Contains(content, from) {
		f.Fatalf("%s does not contain %q", path, from)
	}
	f.writeFile(path, strings.Replace(content, from, to, 1))
}

func (f *firm) logNotifications() {
	if f.notifications == nil {
		return
	}
	for _, m := range f.notifications() {
		f.Logf("notification:\n%s", m.Text())
	}
}
