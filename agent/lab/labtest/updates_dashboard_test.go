//go:build lab

package labtest

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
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

func TestShopUpdateFromDashboard(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "notify"})
	awaitHistory := func(pattern string) { s.awaitText(pattern, "rollout", "history", "-p", "shop") }
	s.publish(2, "crashes")

	b := newTab(t)
	b.do(chromedp.Navigate(s.startProxy()))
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
	viewer.awaitIn("#answers", "Available")
	viewer.await(`document.querySelector("[data-action]")`, "null")
	for _, do := range []string{"update", "undo-code", "undo-data"} {
		const post = `fetch("action?ns=shop&do=DO&build=" + document.documentElement.dataset.build, {method: "POST", body: new URLSearchParams()})`
		viewer.await(strings.Replace(post, "DO", do, 1)+`.then((r) => r.text()).then((text) => { window["`+do+`"] = text; })`, "Promise")
		viewer.await(`window["`+do+`"]`, "permission denied")
	}

	t.Log("on a phone, a good update is installed and undone")
	b.do(chromedp.EmulateViewport(375, 800))
	s.publish(3, "good")
	b.await(`document.querySelector("#updates").innerText.includes("failed")`, "false")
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
