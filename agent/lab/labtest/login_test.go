//go:build lab

package labtest

import (
	"bytes"
	"debug/elf"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// The password of alice is "secret". The provider is never contacted.
const oauth2Proxy = `
{apiVersion: v1, kind: Namespace, metadata: {name: sso}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: login, namespace: sso}
spec:
  selector: {matchLabels: {app: login}}
  template:
    metadata: {labels: {app: login}}
    spec:
      containers:
      - name: login
        image: visitor:1
        command: [/oauth2-proxy, "--http-address=:4180", --reverse-proxy, --set-xauthrequest, --htpasswd-file=/users, "--email-domain=*",
          --client-id=unused, --client-secret=unused, --cookie-secret=0123456789abcdef0123456789abcdef,
          --cookie-domain=shop.test, --whitelist-domain=.shop.test]
        readinessProbe: {httpGet: {path: /ping, port: 4180}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: login, namespace: sso}
spec: {selector: {app: login}, ports: [{name: http, port: 4180}, {name: hung, port: 4181}]}
`

// oauth2ProxyFiles returns the program from PATH, its loader if it needs one, and its users.
func oauth2ProxyFiles(l *lab) []entry {
	l.Helper()
	path, err := exec.LookPath("oauth2-proxy")
	if err != nil {
		l.Fatalf(`%v; "make lab-test" installs it`, err)
	}
	code, err := os.ReadFile(path)
	l.check(err)
	files := []entry{{"oauth2-proxy", 0o755, code}, {"users", 0o644, []byte("alice:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n")}}
	program, err := elf.NewFile(bytes.NewReader(code))
	l.check(err)
	if section := program.Section(".interp"); section != nil {
		name, err := section.Data()
		l.check(err)
		path = strings.TrimRight(string(name), "\x00")
		loader, err := os.ReadFile(path)
		l.check(err)
		files = append(files, entry{path[1:], 0o755, loader})
	}
	return files
}

func TestLoginWithOAuth2Proxy(t *testing.T) {
	l := startLab(t, 2)
	l.skein("image", "import", visitor(t, oauth2ProxyFiles(l)...))
	s := l.startSite()
	l.apply(oauth2Proxy)
	l.skein("-n", "sso", "expose", "svc/login", "--port", "4180", "--host", "login.shop.test", "--tls", "local")
	serve := func(p place.Place, addr string, handler http.HandlerFunc) {
		listener, err := p.Listen(addr)
		l.check(err)
		server := &http.Server{Handler: handler}
		go server.Serve(listener)
		t.Cleanup(func() { server.Close() })
	}
	for _, p := range l.pods("app=shop") {
		serve(l.inPod(&p), ":9000", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, "application ", r.RequestURI, " ", r.Header["X-Auth-Request-User"], r.Header["X-Auth-Request-Groups"])
		})
	}

	const page = "https://app.shop.test/orders?a=1&b=%26"
	const signedIn = "200 application /orders?a=1&b=%26 [alice] []"
	browser, stranger := s.client("n2", "n1"), s.client("n2", "n1")
	browser.Jar, _ = cookiejar.New(nil)
	describe := func(res *http.Response, err error) string {
		if err != nil {
			return err.Error()
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		return fmt.Sprint(res.StatusCode, " ", string(body))
	}
	await := func(client *http.Client, want string) {
		t.Helper()
		l.await(time.Minute, want, func() string {
			req, _ := http.NewRequest(http.MethodGet, page, nil)
			req.Header = http.Header{"X-Auth-Request-User": {"root"}, "x-auth-request-groups": {"admins"}}
			if got := describe(client.Do(req)); !strings.Contains(got, want) {
				return got
			}
			return ""
		})
	}
	awaitProblem := func(want string) (status string) {
		t.Helper()
		l.await(30*time.Second, "the status to report "+want, func() string {
			status = l.try("status").out
			if !strings.Contains(strings.Join(strings.Fields(status), " "), want) {
				return status + "."
			}
			return ""
		})
		explained := l.try("explain", page).out
		contains(l, "explain", strings.Join(strings.Fields(explained), " "), want)
		t.Logf("%s\n%s", status, explained)
		return status
	}
	useService := func(url string) { l.skein("annotate", "--overwrite", "ingress/app", ingress.AnnotationAuthURL+"="+url) }

	// The Service is in another namespace, so the site is closed until the hint is followed.
	const service = "http://login.sso.svc.cluster.local:4180/oauth2/auth"
	exposed := l.try("expose", "svc/client", "--name", "app", "--host", "app.shop.test", "--tls", "local", "--auth-url", service,
		"--auth-signin", "https://login.shop.test/oauth2/sign_in", "--auth-response-headers", "X-Auth-Request-User,X-Auth-Request-Groups")
	t.Log(exposed.code, exposed.out, exposed.err)
	await(browser, "503")
	grant := regexp.MustCompile(`echo '(.*)' \| skein apply -f -`).FindStringSubmatch(awaitProblem("no ReferenceGrant"))
	if grant == nil {
		t.Fatal("the status has no command that creates the ReferenceGrant")
	}
	l.apply(grant[1])

	await(browser, `name="rd" value="https://app.shop.test/orders?a=1&amp;b=%26"`)
	login := func(password string) string {
		return describe(browser.PostForm("https://login.shop.test/oauth2/sign_in", url.Values{"username": {"alice"}, "password": {password}, "rd": {page}}))
	}
	if got := login("wrong"); strings.Contains(got, "application /") {
		t.Fatalf("got %q with a wrong password", got)
	}
	if got := login("secret"); got != signedIn {
		t.Fatalf("got %q after the login, want %q", got, signedIn)
	}
	await(browser, signedIn)
	await(stranger, `name="password"`)

	// Each working setup follows a failing one, so that its result cannot come from an earlier one.
	useService("https://$host/oauth2/auth")
	await(browser, "503")
	awaitProblem("requires authentication itself")
	l.skein("router", "share", "app.shop.test", "sso")
	l.skein("-n", "sso", "expose", "svc/login", "--port", "4180", "--name", "path", "--host", "app.shop.test", "--path", "/oauth2", "--tls", "local")
	await(browser, signedIn)

	var reached atomic.Int32
	serve(l.onHost("n2"), ":4182", func(w http.ResponseWriter, _ *http.Request) {
		reached.Add(1)
		w.Header().Set("X-Auth-Request-User", "outside")
	})
	if got := l.try("annotate", "--overwrite", "ingress/app", ingress.AnnotationAuthURL+"=http://127.0.0.1:4182/"); got.code == 0 || !strings.Contains(got.err, "loopback") {
		t.Errorf("got exit code %d and %q for a loopback address, want a refusal", got.code, got.err)
	}
	useService("http://" + s.addrs["n2"] + ":4182/")
	await(browser, "503")
	awaitProblem("is an address of a node")
	if n := reached.Load(); n > 0 {
		t.Errorf("the node's port got %d requests, want none", n)
	}
	useService("https://login.shop.test/oauth2/auth") // no DNS server has this name
	await(browser, signedIn)

	// From n1, an address that n2 does not advertise is outside the cluster.
	for node, args := range map[string][]string{"n2": {"addr", "add", "198.51.100.7/32", "dev", "lo"}, "n1": {"route", "add", "198.51.100.7", "via", s.addrs["n2"]}} {
		l.check(l.onHost(node).Do(exec.Command("ip", args...).Run))
	}
	useService("http://198.51.100.7:4182/")
	await(browser, "[outside]")

	var list struct{ Items []corev1.Pod }
	l.object(&list, "pods", "-n", "sso")
	serve(l.inPod(&list.Items[0]), ":4181", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	useService("http://login.sso.svc:4181/")
	await(browser, "503")
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			start := time.Now()
			if got := describe(browser.Get(page)); !strings.HasPrefix(got, "503") {
				t.Errorf("got %q while the service hangs, want 503", got)
			}
			t.Logf("a request failed after %v", time.Since(start))
		})
	}
	wg.Wait()
	awaitProblem("did not respond within 10s")

	useService(service)
	await(browser, signedIn)
	l.await(30*time.Second, "a healthy status", func() string {
		if got := l.try("status"); got.code != 0 || strings.Contains(got.out, "503") {
			return got.out + got.err + "."
		}
		return ""
	})
	l.skein("-n", "sso", "scale", "deploy/login", "--replicas", "0")
	await(browser, "503")
	awaitProblem("the authentication service login has no ready endpoints")
}
