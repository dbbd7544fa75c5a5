//go:build lab

package labtest

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/internal/dev/testregistry"
)

const (
	updatedFile = "testdata/updates/compose.yaml"
	// updatedOutside is the address of the customer, the mail server and the webhook.
	updatedOutside = "10.213.0.240"
	// routerHoldTime is how long the router holds a request.
	routerHoldTime = 2 * time.Minute
	updateTimeout  = 5 * time.Minute
)

// An updatedShop is the drill's shop with a queue, a worker, and images from a registry.
type updatedShop struct {
	*lab
	size     int
	registry string
	form     testregistry.Form
	app      imageSpec // without its version
	customer *customer
	entry    atomic.Value // the name of the node to which the customer connects

	mails         atomic.Int32 // connections to the mail server
	notifications func() []delivery.Message
	read          int // how many of those the test has seen
}

type updatedShopOptions struct {
	nodes     int
	update    string // the mode
	unchecked bool   // the web service has no health check
	delay     int    // see app.py
	form      testregistry.Form
}

// openUpdatedShop deploys version 1, and starts the customer.
func openUpdatedShop(t *testing.T, o updatedShopOptions) *updatedShop {
	t.Helper()
	s := &updatedShop{lab: startLab(t, o.nodes), size: o.nodes, registry: debianRegistry(t), form: o.form}
	t.Cleanup(s.logProjectOnFailure)
	outside := s.client(updatedOutside)
	s.serveMail(outside)
	s.notifications = s.addWebhookTarget(outside, updatedOutside)
	s.pushFirstImages()

	now := time.Now().UTC()
	t.Setenv("WINDOW", "daily "+now.Format("15:04")+"-"+now.Add(2*time.Hour).Format("15:04"))
	t.Setenv("UPDATE", o.update)
	t.Setenv("UNCHECKED", strconv.FormatBool(o.unchecked))
	t.Setenv("DELAY", strconv.Itoa(o.delay))
	t.Setenv("APPEND", "no")
	if o.delay > 0 { // for power cuts
		t.Setenv("APPEND", "yes")
	}
	t.Setenv("REGISTRY", s.registry)
	t.Setenv("MAIL", updatedOutside)

	if o.nodes > 1 {
		s.awaitCluster()
	}
	s.skein("volume", "mirror", "--default")
	s.show("apply", "-f", updatedFile, "--timeout", updateTimeout.String())

	s.entry.Store("n1")
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return outside.Dial(ctx, network, "10.213.0."+strings.TrimPrefix(s.entry.Load().(string), "n")+":443")
	}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	s.customer = s.startCustomer(transport, routerHoldTime+30*time.Second)
	t.Cleanup(s.customer.report)
	s.awaitSteady()
	return s
}

func (s *updatedShop) logProjectOnFailure() {
	if !s.Failed() {
		return
	}
	for _, args := range [][]string{{"status"}, {"rollout", "history", "-p", "shop"}, {"events", "-n", "shop"}} {
		got := s.try(args...)
		s.Logf("$ skein %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	}
}

func (s *updatedShop) pushFirstImages() {
	s.push("postgres:15", s.databaseImage(s.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql/data"))
	s.push("redis:7", s.debianImage("redis"))

	s.app = s.debianImage("python")
	for name, dir := range map[string]string{"shop.py": drillFiles, "app.py": "testdata/updates"} {
		code, err := os.ReadFile(dir + "/" + name)
		s.check(err)
		s.app = s.withFile(s.app, entry{name, 0o644, code})
	}
	s.publish(1, "good")
}

func (s *updatedShop) push(tag string, spec imageSpec) {
	s.pushImage(s.registry+"/"+tag, spec, s.form)
}

// publish moves the shop's tag to a new version. app.py defines the behaviors.
func (s *updatedShop) publish(version int, behavior string) {
	s.push("shop:latest", s.withFile(s.app, entry{"etc/version", 0o644, fmt.Appendln(nil, version, behavior)}))
}

func (s *updatedShop) serveMail(at place.Place) {
	listener, err := at.Listen(updatedOutside + ":25")
	s.check(err)
	s.Cleanup(func() { s.check(listener.Close()) })

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			s.mails.Add(1)
			go acceptMail(textproto.NewConn(conn))
		}
	}()
}

// acceptMail is the server's side of an SMTP session.
func acceptMail(conn *textproto.Conn) {
	defer conn.Close()
	inMessage := false
	for reply := "220 ready"; conn.PrintfLine("%s", reply) == nil; {
		var command string
		var err error
		if inMessage {
			_, err = conn.ReadDotBytes()
		} else {
			command, err = conn.ReadLine()
		}
		if err != nil {
			return
		}

		inMessage = strings.EqualFold(command, "DATA")
		switch {
		case inMessage:
			reply = "354 continue"
		case strings.EqualFold(command, "QUIT"):
			reply = "221 closing"
		default:
			reply = "250 accepted"
		}
	}
}

func (s *updatedShop) exec(service string, command ...string) string {
	s.Helper()
	return strings.TrimSpace(s.skein(append([]string{"exec", "-n", "shop", "deploy/" + service, "--"}, command...)...))
}

// awaitSteady waits until the shop serves, and its mirrors are in sync.
func (s *updatedShop) awaitSteady() {
	s.Helper()
	s.customer.awaitService(2)
	if s.size > 1 {
		s.awaitCluster()
		s.awaitText(`(?s): in sync.*: in sync.*: in sync`, "volume", "ls", "-n", "shop")
	}
}

// awaitText waits until a command's output matches a regular expression.
func (s *updatedShop) awaitText(pattern string, args ...string) {
	s.Helper()
	want := regexp.MustCompile(pattern)
	s.await(updateTimeout, pattern, func() string {
		if got := s.try(args...); !want.MatchString(got.out) {
			return got.out + got.err + "."
		}
		return ""
	})
}

// expectVersion checks the running code, and the versions whose migrations the database has.
func (s *updatedShop) expectVersion(version, migrations string) {
	s.Helper()
	if got := s.exec("web", "cut", "-d", " ", "-f1", "/etc/version"); got != version {
		s.Errorf("the shop runs version %s, want %s", got, version)
	}

	const list = "select string_agg(n::text, ' ' order by n) from migrations"
	if got := s.exec("db", "psql", "-XAt", "-U", "postgres", "-c", list); got != migrations {
		s.Errorf("the database has the migrations %q, want %q", got, migrations)
	}
}

// expectNoMail checks that the mail server has had no connection, although the open shop can reach it.
func (s *updatedShop) expectNoMail() {
	s.Helper()
	s.exec("web", "python3", "/app.py", "mail")
	if got := s.mails.Swap(0); got != 1 {
		s.Errorf("the mail server has had %d connections, want only that of this check", got)
	}
}

// unread returns the new notifications about the shop.
func (s *updatedShop) unread() []delivery.Message {
	all := slices.DeleteFunc(s.notifications(), func(m delivery.Message) bool { return m.Namespace != "shop" })
	return all[s.read:]
}

// awaitNotice waits for the next notification about the shop, and checks parts of its text.
func (s *updatedShop) awaitNotice(parts ...string) {
	s.Helper()
	s.await(updateTimeout, "a notification", func() string {
		if len(s.unread()) == 0 {
			return "none has arrived"
		}
		return ""
	})

	text := s.unread()[0].Text()
	s.read++
	s.Logf("notification:\n%s", text)
	contains(s.lab, "the notification", text, parts...)
	if strings.Contains(text, "\x1b") {
		s.Error("the notification has an escape sequence")
	}
	if strings.Contains(text, "was aborted") {
		s.Fatal("no further update follows in this window")
	}
}

// expectNoChange checks that an action causes no release, Pod, restart or notification.
func (s *updatedShop) expectNoChange(what string, action func()) {
	s.Helper()
	state := func() string {
		const pods = "jsonpath={.items[*].metadata.name} {.items[*].status.containerStatuses[*].restartCount}"
		release, _, _ := strings.Cut(s.skein("rollout", "status", "-p", "shop"), ":")
		return release + ", " + s.skein("get", "pods", "-n", "shop", "-o", pods)
	}

	before := state()
	action()
	if after := state(); after != before {
		s.Errorf("%s: the shop has changed from %q to %q", what, before, after)
	}
	if unread := s.unread(); len(unread) > 0 {
		s.Errorf("%s: got the notifications %+v, want none", what, unread)
	}
}
