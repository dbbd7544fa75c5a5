//go:build lab && hosts

package labtest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	admitted   = "admitted"
	forbidden  = "forbidden"
	unanswered = "no answer"

	accessTimeout = 3 * time.Second
)

// An accessRule is a rule in testdata/allowlists that decides by the client's address.
type accessRule struct {
	name, port string
	path       string // empty for PostgreSQL
	public     string // the answer to a public visitor
}

var accessRules = []accessRule{
	{"Caddy's private_ranges", "8080", "/admin", forbidden},
	{"Traefik's ipAllowList", "8081", "/admin", forbidden},
	{"nginx's allow", "8082", "/office", forbidden},
	{"nginx's allow behind Caddy", "8080", "/office", forbidden},
	{"nginx's allow behind Traefik", "8081", "/office", forbidden},
	{"pg_hba.conf", "5432", "", forbidden},
	{"ufw", "8083", "/", unanswered},
}

// Real programs decide by addresses: those of their visitors, their proxies and their workers.
func TestMoveKeepsAllowlists(t *testing.T) {
	s := startVisitedServer(t, "testdata/allowlists")
	s.sh("sh start")

	s.stage("Docker", func() {
		// docker-proxy shows every IPv6 visitor with a private address. This is the only intended difference.
		s.expectAccess("h1", admitted)
		s.expectWorkerAccess("docker compose exec -T SERVICE")
	})

	s.stage("one server", func() {
		s.cluster("up", "--package", testPackages("current"), "h1")
		s.run(0, moveInCommand)
		s.expectInSkein("proxies", "site")
		s.expectAccess("h1", forbidden)
		s.expectWorkerAccess("skein exec -T SERVICE --")
	})

	expectOnThree := func() {
		for _, host := range []string{"h1", "h2", "h3"} {
			s.expectAccess(host, forbidden)
		}
		s.expectWorkerAccess("skein exec -T SERVICE --")
	}
	s.stage("three servers", func() {
		s.growEncrypted()
		expectOnThree()
	})
	s.stage("clients on the new servers", func() {
		s.replaceElsewhere("proxies/caddy", "proxies/traefik", "site/worker", "site/reports")
		expectOnThree()
	})
}

// expectAccess checks the answers of all rules at a host. Only h1 has the port that ufw restricts.
func (s *dockerServer) expectAccess(host, toIPv6Visitor string) {
	s.Helper()
	want := map[string]string{}
	questions := map[string]func() string{}
	ask := func(client, address string, rule accessRule, answer string) {
		key := fmt.Sprintf("%s: %s at %s", rule.name, client, net.JoinHostPort(address, rule.port))
		want[key] = answer
		questions[key] = func() string { return rule.ask(place.Node(name, client), address) }
	}

	for _, rule := range accessRules {
		lan := admitted
		lan6 := admitted
		public6 := toIPv6Visitor
		if rule.public == unanswered {
			lan6 = unanswered
			public6 = unanswered
		}
		if rule.public == unanswered && host != "h1" {
			lan = unanswered
		}
		ask("neighbor", publicAddress(host), rule, lan)
		ask("neighbor", publicAddress6(host), rule, lan6)
		ask("visitor", publicAddress(host), rule, rule.public)
		ask("visitor", publicAddress6(host), rule, public6)
	}
	for _, port := range []string{"8080", "8081", "8082"} {
		rule := accessRule{name: "the address that nginx logs", port: port, path: "/address"}
		ask("neighbor", publicAddress(host), rule, neighborAddress)
		ask("visitor", publicAddress(host), rule, visitorAddress)
	}

	s.await(time.Minute, "the answers at "+host+" (-want +got)", func() string {
		got := askAll(questions)
		for key, answer := range got {
			if answer == admitted && want[key] != admitted {
				s.Errorf("%s: admitted, want %s", key, want[key]) // even if that does not last
			}
		}
		return cmp.Diff(want, got)
	})
}

func askAll(questions map[string]func() string) map[string]string {
	answers := map[string]string{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for key, ask := range questions {
		asking.Go(func() {
			answer := ask()
			mu.Lock()
			defer mu.Unlock()
			answers[key] = answer
		})
	}
	asking.Wait()
	return answers
}

// ask sends one request. A request for a protected path claims to come from a private address.
func (r accessRule) ask(from place.Place, address string) string {
	address = net.JoinHostPort(address, r.port)
	if r.path == "" {
		return logInToPostgreSQL(from, address)
	}

	req, err := http.NewRequest(http.MethodGet, "http://"+address+r.path, nil)
	if err != nil {
		return err.Error()
	}
	if r.path != "/address" {
		req.Header.Set("X-Forwarded-For", "10.1.2.3")
	}
	client := from.Client(false)
	client.Timeout = accessTimeout
	res, err := client.Do(req)
	if err != nil {
		return unanswered
	}
	defer res.Body.Close()

	body, err := io.ReadAll(res.Body)
	switch {
	case err != nil:
		return err.Error()
	case res.StatusCode == http.StatusForbidden:
		return forbidden
	case res.StatusCode != http.StatusOK:
		return res.Status
	case r.path == "/address":
		return string(body)
	}
	return admitted
}

// logInToPostgreSQL sends a startup message for the database "postgres".
func logInToPostgreSQL(from place.Place, address string) string {
	ctx, cancel := context.WithTimeout(context.Background(), accessTimeout)
	defer cancel()
	conn, err := from.Dial(ctx, "tcp", address)
	if err != nil {
		return unanswered
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(accessTimeout))

	const startup = "\x00\x03\x00\x00user\x00postgres\x00\x00" // protocol 3.0
	if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, 4+uint32(len(startup))), startup...)); err != nil {
		return unanswered
	}
	buffer := make([]byte, 1000)
	n, _ := conn.Read(buffer)
	switch reply := string(buffer[:n]); {
	case reply == "":
		return unanswered
	case reply[0] == 'R':
		return admitted
	case strings.Contains(reply, "no pg_hba.conf entry"):
		return forbidden
	default:
		return fmt.Sprintf("%q", reply)
	}
}

// expectWorkerAccess checks that only the service with the fixed address may open template1.
// execCommand runs a program in the container of SERVICE.
func (s *dockerServer) expectWorkerAccess(execCommand string) {
	s.Helper()
	query := func(service, database string) string {
		command := strings.Replace(execCommand, "SERVICE", service, 1)
		return "cd site && " + command + " psql -h db -U postgres -At -c 'select inet_client_addr()' " + database
	}
	s.run(0, query("worker", "template1"), "172.30.5.10")
	s.run(0, query("reports", "postgres"), "172.30.5.")
	s.run(2, query("reports", "template1"), `no pg_hba.conf entry for host "172.30.5.`)
}
