//go:build lab

package labtest

import (
	"crypto/rand"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// screenshot saves the page in the directory SKEIN_SCREENSHOTS, if that is set. It also checks that the
// page fits the window.
func (b tab) screenshot(name string) {
	b.Helper()
	b.await("document.documentElement.scrollWidth <= innerWidth", "true")
	dir := os.Getenv("SKEIN_SCREENSHOTS")
	if dir == "" {
		return
	}

	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644)
	}
	if err != nil {
		b.Fatal(err)
	}
}

func (b tab) awaitIn(selector, want string) {
	b.Helper()
	b.await("document.querySelector('"+selector+"')?.innerText", want)
}

// act presses an action's button, checks its plan and agrees.
func (b tab) act(button, plan, question string) {
	b.Helper()
	b.click("#action-" + button)
	b.awaitIn("#confirm", question)
	b.awaitIn("#confirm-plan", plan)
	b.screenshot(button)
	b.click("#confirm-submit")
	b.await(`document.querySelector("#confirm").open ? document.querySelector("#confirm").innerText : "is closed"`, "is closed")
}

// loseAndHealDatabaseNode causes an incident, and waits for both of its notifications.
func (s *updatedShop) loseAndHealDatabaseNode() {
	awaitMessage := func(status string) {
		s.await(updateTimeout, "a notification that is "+status, func() string {
			if !slices.ContainsFunc(s.notifications(), func(m delivery.Message) bool { return m.Status == status }) {
				return "none has arrived"
			}
			return ""
		})
	}

	s.cutPower(strings.TrimSpace(s.skein("get", "pods", "-n", "shop", "-l", "app=db", "-o", "jsonpath={.items[0].spec.nodeName}")))
	awaitMessage("firing")
	s.lab.lab("heal")
	awaitMessage("resolved")
	s.awaitSteady()
}

func TestShopUpdateFromDashboard(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "notify"})
	awaitHistory := func(pattern string) { s.awaitText(pattern, "rollout", "history", "-p", "shop") }
	s.publish(2, "crashes")

	s.skein("run", "status-page", "--image", "skein/demo:v1", "--replicas", "2")
	passphrase := filepath.Join(t.TempDir(), "backup.pass")
	s.check(os.WriteFile(passphrase, []byte(rand.Text()), 0o600))
	s.skein("backup", "create", t.TempDir(), "--passphrase-file", passphrase)
	s.loseAndHealDatabaseNode()

	b := newTab(t)
	b.do(chromedp.EmulateViewport(1280, 900), chromedp.Navigate(s.startProxy()))
	b.awaitIn("#incident", "over after")
	b.awaitIn("#incident", "shop")
	b.awaitIn("#applications", "status-page")
	b.await(`/just now|m ago/.test(document.querySelector("#projects").innerText)`, "true")
	b.awaitIn("#projects", "Available")
	b.awaitIn("#projects", "Yes")
	b.screenshot("overview")
	b.click("#projects th a")

	t.Log("a bad update undoes itself")
	b.act("try-update", "requests wait", "Install this update now?")
	b.awaitIn("#answers", "On trial")
	b.screenshot("trial")
	awaitHistory(`(?m)^3 .*succeeded`)
	b.awaitIn("#releases", "no acknowledged write was lost")
	b.awaitIn("#answers", "Healthy")
	s.awaitSteady()
	s.expectVersion("1", "1")
	b.screenshot("undone")

	t.Log("a viewer sees the update, but can neither install it nor undo")
	var token struct{ Token string }
	s.check(json.Unmarshal([]byte(s.skein("token", "create", "--role", "view", "-o", "json")), &token))
	link := regexp.MustCompile(`https://\S+`).FindString(s.skein("open", "--print", "--token", token.Token))
	viewer := newTab(t)
	viewer.do(chromedp.Navigate(link))
	viewer.click("#projects th a")
	viewer.awaitIn("#answers", "Skipped")
	viewer.await(`document.querySelector("[data-action]")`, "null")
	for _, do := range []string{"update", "undo-code", "undo-data"} {
		const post = `fetch("action?ns=shop&do=DO&build=" + document.documentElement.dataset.build, {method: "POST", body: new URLSearchParams()})`
		viewer.await(strings.Replace(post, "DO", do, 1)+`.then((r) => r.text()).then((text) => { window["`+do+`"] = text; })`, "Promise")
		viewer.await(`window["`+do+`"]`, "permission denied")
	}

	t.Log("on a phone, a good update is installed and undone")
	b.do(chromedp.EmulateViewport(375, 800))
	s.publish(3, "good")
	b.awaitIn("#answers", "Available")
	b.act("try-update", "shop:latest", "Install this update now?")
	awaitHistory(`(?m)^4 .*succeeded`)
	s.awaitSteady()
	s.expectVersion("3", "1 3")
	b.screenshot("phone")

	b.act("undo", "release 3 of project shop", "Return to this code?")
	awaitHistory(`(?m)^5 .*succeeded`)
	s.expectVersion("1", "1 3")

	b.act("undo-with-data", "all writes of the last", "Return to this code and data?")
	awaitHistory(`(?m)^6 .*succeeded`)
	s.expectVersion("1", "1")
}
