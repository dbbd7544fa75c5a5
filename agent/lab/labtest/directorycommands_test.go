//go:build lab

package labtest

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"testing"
)

const wikiWithAllKinds = `
name: wiki
services:
  web: {image: "shell:1", stop_grace_period: 1s, volumes: ["./my data:/data", "cache:/cache", "uploads:/uploads"]}
volumes:
  cache: {x-skein: {size: 64M, mirrored: false}}
  uploads: {x-skein: {size: 64M, mirrored: true}}`

func TestUserRevertsAndBrowsesDirectories(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(wikiWithAllKinds)
	c.sh("mkdir 'my data'; echo first >'my data/page'; " + applyInPlace)
	c.sh("skein exec web -- sh -c 'echo first >/cache/entry; echo upload >/uploads/photo; sync'")

	// Each kind names the other one, with a command that works.
	c.sh("skein volume snapshot './my data' --name one", "taken of persistentvolumeclaim/cache, ./my data", "leaves out persistentvolumeclaim/uploads")
	c.paste(c.sh("skein volume snapshot uploads --name one", "leaves out persistentvolumeclaim/cache"), "my data")
	c.exits(1, "skein volume snapshot /etc -n wiki", "does not mount /etc", "./my data")

	c.sh("skein exec web -- sh -c 'echo second | tee /data/page /cache/entry /data/added'")
	c.sh("skein cp './my data@one:page' old; cat old", "first")
	c.exits(2, "skein volume revert './my data' one", "deletes 1 file, replaces 1 and restores 0", "added (in ./my data)", "Keeps data: persistentvolumeclaim/uploads")

	reverted := c.sh("skein volume revert './my data' one --yes")
	c.sh(`test ! -e 'my data/added'; skein exec web -- sh -c 'cat /data/page /cache/entry'`, "first\nfirst")
	c.paste(reverted, "volume revert", " before-revert", " --yes before-revert")
	c.sh("cat 'my data/added'", "second")

	dashboard := c.signIn()
	dashboard.await("project?ns=wiki", "./my data")
	for query, file := range map[string][2]string{"data=.%2Fmy+data": {"page", "first\n"}, "data=uploads": {"photo", "upload\n"}} {
		query = "?ns=wiki&name=one&" + query
		dashboard.await("snapshot"+query, "path="+file[0])
		if got := dashboard.read("download" + query + "&path=" + file[0]); got != file[1] {
			t.Errorf("%s: downloaded %q, want %q", query, got, file[1])
		}
	}

	// A conversion ends the reverts, but not the reads.
	c.sh("skein volume mirror cache")
	c.paste(c.exits(1, "skein volume revert cache one --yes", "converted into a mirrored volume"), "skein cp", "DIRECTORY", "copy")
	c.sh("cat copy/entry", "first")
}

// A dashboardSession requests pages as a browser would, without running their scripts.
type dashboardSession struct {
	*lab
	client *http.Client
	base   string
}

func (l *lab) signIn() *dashboardSession {
	link := regexp.MustCompile(`(https://[^/]+)(\S+)#(\S+)`).FindStringSubmatch(l.skein("open", "--print"))
	jar, err := cookiejar.New(nil)
	l.check(err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // as after a browser's warning
	l.Cleanup(transport.CloseIdleConnections)
	s := &dashboardSession{lab: l, client: &http.Client{Jar: jar, Transport: transport}, base: link[1]}

	s.base += s.readAll(s.open(l.Context(), http.MethodPost, link[2], link[3], ""))
	return s
}

func (s *dashboardSession) open(ctx context.Context, method, path, body, accept string) io.ReadCloser {
	req, err := http.NewRequestWithContext(ctx, method, s.base+path, strings.NewReader(body))
	s.check(err)
	req.Header = http.Header{"Sec-Fetch-Site": {"same-origin"}, "Accept": {accept}}
	resp, err := s.client.Do(req)
	s.check(err)
	return resp.Body
}

func (s *dashboardSession) readAll(body io.ReadCloser) string {
	defer body.Close()
	text, err := io.ReadAll(body)
	s.check(err)
	return string(text)
}

func (s *dashboardSession) read(page string) string {
	return s.readAll(s.open(s.Context(), http.MethodGet, page, "", ""))
}

// await follows the updates of a page until one contains text.
func (s *dashboardSession) await(page, text string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), recoveryTimeout)
	defer cancel()
	build := regexp.MustCompile(`data-build="(\w+)"`).FindStringSubmatch(s.read(page))[1]
	events := s.open(ctx, http.MethodGet, page+"&build="+build, "", "text/event-stream")
	defer events.Close()

	var seen strings.Builder
	lines := bufio.NewReader(events)
	for !strings.Contains(seen.String(), text) {
		line, err := lines.ReadString('\n')
		if err != nil {
			s.Fatalf("%s never showed %q: %v\n%s", page, text, err, seen.String())
		}
		seen.WriteString(line)
	}
}
