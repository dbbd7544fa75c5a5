//go:build long

package agenttest

import (
	"html"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// requestDashboard returns the body of the dashboard's response to the owner.
func (b *blog) requestDashboard(method, path string) string {
	b.test.Helper()
	client := b.newClient(0, b.machines[0])
	defer client.close()

	req, err := http.NewRequestWithContext(b.ctx, method, "https://skein/dashboard/"+strings.TrimPrefix(path, "/dashboard/"), nil)
	b.check(err)
	req.Header.Set("Authorization", "Bearer "+b.admin)
	resp, err := client.transport.RoundTrip(req)
	b.check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	b.check(err)
	return string(body)
}

// findOnPage returns the text that the group of a pattern matches on a page of the dashboard.
func (b *blog) findOnPage(page, pattern string) string {
	b.test.Helper()
	body := b.requestDashboard(http.MethodGet, page)
	match := regexp.MustCompile(pattern).FindStringSubmatch(body)
	if match == nil {
		b.test.Fatalf("the page lacks %s:\n%s", pattern, body)
	}
	return html.UnescapeString(match[1])
}

// dashboardCommand returns the command that a page shows for a button.
func (b *blog) dashboardCommand(page, button string) []string {
	b.test.Helper()
	return strings.Fields(b.findOnPage(page, `id="action-`+button+`"[^>]* data-command="skein ([^"]+)"`))
}

func TestHintsOfTheDashboardForAProject(t *testing.T) {
	inBlog(t, func(b *blog) {
		const page = "project?ns=" + blogName
		b.override = strings.Replace(followingKey, "auto", "notify", 1)
		b.deploy("1")
		b.registry.push("app:1", "1")
		b.awaitOutput("to install it", "status")

		files := b.checkOut(b.owner, "1")[2:]
		b.run(b.owner, append(b.dashboardCommand(page, "try-update"), files...)...)
		b.expectUpdated("1")
		b.store("db", "newer")

		undo := b.dashboardCommand(page, "undo")
		b.run(b.owner, undo...)
		b.expectExit(b.launch(b.owner, undo...), exitFailed)
		b.expectVersion("1")
		b.expectStored("db", "newer")

		undo = append(b.dashboardCommand(page, "undo-with-data"), "--yes")
		b.run(b.owner, undo...)
		b.expectUpdated("0")
		b.store("db", "newest")
		b.expectExit(b.launch(b.owner, undo...), exitFailed)
		b.expectStored("db", "newest")
	})
}

func TestHintsOfTheDashboardForAnApplication(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"Deployment", "StatefulSet"} {
		t.Run(kind, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				page := "app?ns=" + blogName + "&name=cache&kind=" + kind
				name := strings.ToLower(kind) + "/cache"
				b.manage("apply", "-f", b.writeFile("cache.yaml", strings.Replace(blogCacheSet, "StatefulSet", kind, 1)))
				b.manage("set", "env", name, "COLOR=green")
				b.manage("set", "env", name, "COLOR=red")

				undo := b.dashboardCommand(page, "undo")
				b.manage("set", "env", name, "COLOR=blue")
				b.run(b.owner, undo...)
				b.expectExit(b.launch(b.owner, undo...), exitFailed, "nothing was changed")
				b.expectRunning("cache", 2, "COLOR=green")

				// The button keeps its meaning too.
				b.manage("set", "env", name, "COLOR=pink")
				action := b.findOnPage(page, `id="action-undo" data-action="([^"]+)"`) + "&" + b.findOnPage(page, `(build=\w+)`)
				b.manage("set", "env", name, "COLOR=gray")
				b.expectText(b.requestDashboard(http.MethodPost, action), "back to revision")
				b.expectRunning("cache", 2, "COLOR=green")

				starts := b.starts("cache")
				b.run(b.owner, b.dashboardCommand(page, "restart")...)
				if got := b.starts("cache") - starts; got != 2 {
					b.test.Errorf("the restart has replaced %d Pods, want 2", got)
				}

				b.run(b.owner, append(b.dashboardCommand(page, "scale"), "1")...)
				b.expectRunning("cache", 1, "COLOR=green")
			})
		})
	}
}

func TestHintsOfTheDashboardForANode(t *testing.T) {
	inBlogOn(t, threeNodes, func(b *blog) {
		b.await("the mirrors are in sync", b.mirrorsInSync)
		node := b.manage("get", "pods", "-l", "app=db", "-o", "jsonpath={.items[0].spec.nodeName}")

		b.run(b.owner, b.dashboardCommand("node?name="+node, "drain")...)
		for _, i := range b.runningIn(blogName) {
			if i.machine.Name == node {
				b.test.Errorf("%s is still on %s", i, node)
			}
		}

		b.run(b.owner, b.dashboardCommand("node?name="+node, "uncordon")...)
		if strings.Contains(b.fieldOf("node/"+node, ".spec"), "unschedulable") {
			b.test.Errorf("%s is still cordoned", node)
		}
		b.expectVersion("1")
		b.expectPost()
	})
}
