//go:build lab && hosts

package labtest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// proxySocket is the path, on its host, of the socket that Traefik has mounted.
const proxySocket = "/proc/$(pidof -s traefik)/root/var/run/docker.sock"

// proxyOverride mounts the socket writable. Without the data in ./logs, the proxy would get no trial.
const proxyOverride = `cat >proxy/compose.override.yaml <<'END'
x-skein: {discovery: true, trial: {settle: 2s}}
services:
  traefik:
    environment: {EDITION: "${EDITION:-1}"}
    volumes: !override
      - /var/run/docker.sock:/var/run/docker.sock
      - ./traefik.yml:/etc/traefik/traefik.yml:ro
      - ./logs:/logs
  login:
    environment: {EDITION: "${LOGIN:-1}"}
END`

// Traefik reads the labels of three projects, first from Docker and then from the discovery socket.
func TestMoveProxyToDiscoverySocket(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"proxy", "gallery", "shop"}})
	s.awaitSiteStatus("h1", "gallery", "", http.StatusUnauthorized)
	fromDocker := s.readDiscovery()
	s.sh("for p in gallery shop proxy; do (cd $p; docker compose --progress quiet down --timeout 1); done; rm -r shop/pgdata")
	s.sh(`echo "WINDOW=$(date -u -d '6 hours' +%H:%M)-$(date -u -d '7 hours' +%H:%M)" >>shop/.env`) // no automatic update interferes

	s.applyBehindProxy()
	s.compareDiscovery(fromDocker, s.readDiscovery())
	s.run(0, "docker -H unix://"+proxySocket+" ps --filter label=traefik.enable", "gallery-gallery-1", "8080/tcp")
	s.run(1, "docker -H unix://"+proxySocket+" stop shop-db-1", "read-only discovery socket")
	if text := s.askProxySocket("h1", "/containers/shop-web-1/json"); strings.Contains(text, "postgres://db") {
		t.Errorf("the socket shows a variable: %s", text)
	}

	expectRoutes := s.watchRoutes()
	s.run(0, "cd proxy; LOGIN=2 skein apply")
	expectRoutes("a rollout of the login")

	expectTrial := func(script, want string) {
		t.Helper()
		if output, _ := s.tryRun(script); !strings.Contains(output, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	expectTrial("cd shop; ../retag shop 3; skein apply --trial --pull", "the trial passed")
	expectTrial("cd shop; ../retag shop bad; skein apply --trial --pull", "returned to release")
	expectRoutes("trials of the shop")

	expectTrial("cd proxy; LOGIN=2 EDITION=2 skein apply --trial", "the trial passed")
	s.awaitSiteStatus("h1", "gallery", ownerCookie, http.StatusOK)
	expectRoutes("a trial of the proxy")

	s.restartAgentBehindProxy()
	expectRoutes("a restart of the agent")

	s.failOverProxy()
}

// applyBehindProxy applies the projects as a user would, who follows the hints.
func (s *dockerServer) applyBehindProxy() {
	s.Helper()
	s.run(0, "cd proxy; skein apply --dry-run", `add "x-skein: {discovery: true}"`)
	s.sh(proxyOverride)
	s.sh("skein create namespace proxy")
	asUser := func(project string) string { // root is an administrator on the local socket, with any token
		return fmt.Sprintf("skein --server https://%s:7373 --token $(skein token create --quiet --role edit -n %s) -n %[2]s ", publicAddress("h1"), project)
	}

	const refused = "does not allow its Pods to use the discovery socket"
	s.run(0, "cd proxy; ! "+asUser("proxy")+"apply --allow", refused, "skein.dev/discovery=allow")
	s.run(0, "cd proxy; skein apply --allow --in-place=false", "the discovery socket")
	s.awaitSiteStatus("h1", "proxy", "", http.StatusOK)

	for _, project := range []string{"gallery", "shop"} {
		output := s.run(0, "cd "+project+"; skein apply --allow --in-place=false")
		if status, _ := requestStack("h1", project, http.MethodGet, "/", ownerCookie); status != http.StatusNotFound {
			s.Errorf("%s is not listed yet, but has status %d", project, status)
		}

		hint := regexp.MustCompile(`skein annotate .*`).FindString(output)
		s.run(0, hint, "can redirect each other's sites")
		s.awaitSiteStatus("h1", project, ownerCookie, http.StatusOK)
	}

	output, code := s.tryRun("cd shop; " + asUser("shop") + "apply")
	if code != 0 || strings.Contains(output, "labels for") || strings.Contains(output, "configured") {
		s.Error("the apply of a listed project by its own user fails, warns about the labels, or changes something")
	}
}

func (s *dockerServer) awaitSiteStatus(host, project, cookie string, want int) {
	s.Helper()
	s.await(2*time.Minute, fmt.Sprintf("status %d from %s on %s", want, project, host), func() string {
		if status, body := requestStack(host, project, http.MethodGet, "/", cookie); status != want {
			return fmt.Sprint(status, " ", body)
		}
		return ""
	})
}

// watchRoutes visits the sites without a login. Traefik answers 404 if it has lost a route or a middleware.
// The result checks the responses since its last call.
func (s *dockerServer) watchRoutes() (expect func(after string)) {
	var mu sync.Mutex
	counts := map[string]int{}
	ctx, cancel := context.WithCancel(s.Context())
	var visitors sync.WaitGroup
	s.Cleanup(func() {
		cancel()
		visitors.Wait()
	})

	for _, project := range []string{"gallery", "shop"} {
		visitors.Go(func() {
			for ctx.Err() == nil {
				status, _ := requestStack("h1", project, http.MethodGet, "/version", "")
				mu.Lock()
				counts[fmt.Sprint(project, " ", status)]++
				mu.Unlock()
				time.Sleep(50 * time.Millisecond)
			}
		})
	}

	return func(after string) {
		s.Helper()
		s.awaitSiteStatus("h1", "gallery", "", http.StatusUnauthorized)
		s.awaitSiteStatus("h1", "shop", "", http.StatusOK)

		mu.Lock()
		defer mu.Unlock()
		s.Logf("responses during %s: %v", after, counts)
		if counts["gallery 200"] > 0 {
			s.Errorf("during %s, the gallery has answered without a login", after)
		}
		// A Traefik that has just started answers before it has read the list, as it does in Docker.
		if lost := counts["gallery 404"] + counts["shop 404"]; lost > 0 && after != "a trial of the proxy" {
			s.Errorf("during %s, %d requests had no route", after, lost)
		}
		clear(counts)
	}
}

// restartAgentBehindProxy checks that a call waits for the next agent, and that the same Traefik then gets a new route.
func (s *dockerServer) restartAgentBehindProxy() {
	s.Helper()
	before := s.sh("pidof traefik")
	s.run(0, "systemctl stop skein; curl -sSf -m 60 --unix-socket "+proxySocket+" http://docker/containers/json & sleep 1; systemctl start skein; wait $!",
		"/shop-web-1")

	s.awaitScript("skein get nodes")
	s.sh(`printf 'services: {gallery: {labels: {traefik.http.routers.gallery.rule: "Host(%s) || Host(%s)"}}}' ` +
		"'`gallery.example.test`' '`pictures.example.test`' >gallery/compose.override.yaml")
	s.run(0, "cd gallery; skein apply")
	s.awaitScript("curl -sSf -b " + ownerCookie + " -H 'Host: pictures.example.test' http://" + publicAddress("h1"))
	if after := s.sh("pidof traefik"); after != before {
		s.Errorf("Traefik's PID has changed from %s to %s", before, after)
	}
}

// failOverProxy cuts the power of the first server, and then leaves the proxy's new node without a leader.
func (s *dockerServer) failOverProxy() {
	s.Helper()
	s.run(0, "cd proxy; sed -i /logs/d compose.override.yaml; LOGIN=2 skein apply") // no mirror has to be in sync
	s.grow()
	s.awaitVoters(3)
	s.cutPower("h1")
	s.awaitSiteStatus("h2", "proxy", "", http.StatusOK)
	s.awaitSiteStatus("h2", "gallery", "", http.StatusUnauthorized)

	node := "h2"
	other := "h3"
	if s.trySSH(node, "pidof traefik").code != 0 {
		node, other = other, node
	}
	before := s.askProxySocket(node, "/containers/json")
	if !strings.Contains(before, "/gallery-gallery-1") {
		s.Errorf("the socket on %s lacks the gallery, whose node is down: %s", node, before)
	}

	s.cutPower(other)
	s.ssh(node, "systemctl stop skein; systemctl start --no-block skein")
	if after := s.askProxySocket(node, "/containers/json"); after != before {
		s.Errorf("without a leader, the list has changed from\n%s\nto\n%s", before, after)
	}
}

func (s *dockerServer) askProxySocket(host, path string) string {
	s.Helper()
	return s.ssh(host, "curl -sSf -m 60 --unix-socket "+proxySocket+" http://docker"+path)
}

// readDiscovery returns the documents that Traefik's socket serves, by path. Lists become maps by name.
func (s *dockerServer) readDiscovery() map[string]any {
	s.Helper()
	read := func(path string) (v any) {
		s.check(json.Unmarshal([]byte(s.askProxySocket("h1", path)), &v))
		return v
	}

	documents := map[string]any{"/version": read("/version"), "/info": read("/info"), "/networks/web": read("/networks/web")}
	delete(documents["/networks/web"].(map[string]any), "Containers") // by ID
	for _, item := range read("/containers/json").([]any) {
		name := item.(map[string]any)["Names"].([]any)[0].(string)
		documents["/containers/json"+name] = item
		documents["/containers"+name] = read("/containers" + name + "/json")
	}
	for _, item := range read("/networks").([]any) {
		if name := item.(map[string]any)["Name"].(string); !slices.Contains([]string{"bridge", "host", "none"}, name) {
			documents["/networks:"+name] = item
		}
	}
	return documents
}

// sameInDocker matches the fields from which a proxy builds its routes.
var sameInDocker = regexp.MustCompile(`^/(containers|networks).*\.(Names?|Labels\..*|NetworkMode|State(\.Status|\.Running|\.Health\.Status)?|Driver|Scope)$`)

// compareDiscovery checks that Docker has each of the socket's fields, with the same type.
func (s *dockerServer) compareDiscovery(docker, socket map[string]any) {
	s.Helper()
	var compare func(path string, want, got any)
	compare = func(path string, want, got any) {
		fields, isMap := got.(map[string]any)
		wantFields, _ := want.(map[string]any)
		items, _ := got.([]any)
		wantItems, _ := want.([]any)
		complete := path == "" || strings.HasSuffix(path, ".Networks") || strings.HasSuffix(path, "Ports")

		switch {
		case want != nil && reflect.TypeOf(got) != reflect.TypeOf(want):
			s.Errorf("%s: got %#v, but Docker has %#v", path, got, want)
		case isMap && complete && len(fields) != len(wantFields):
			s.Errorf("%s: got the keys %v, but Docker has %v", path, slices.Sorted(maps.Keys(fields)), slices.Sorted(maps.Keys(wantFields)))
		case isMap:
			for key, value := range fields {
				if _, known := wantFields[key]; !known {
					s.Errorf("%s: Docker has no field %s", path, key)
				}
				compare(strings.TrimPrefix(path+"."+key, "."), wantFields[key], value)
			}
			for key := range wantFields {
				if _, present := fields[key]; !present && strings.HasPrefix(key, "traefik.") {
					s.Errorf("%s lacks %s", path, key)
				}
			}
		case sameInDocker.MatchString(path) && !reflect.DeepEqual(got, want):
			s.Errorf("%s: got %v, but Docker has %v", path, got, want)
		case len(items) > 0 && len(wantItems) > 0:
			compare(path+"[0]", wantItems[0], items[0])
		}
	}
	compare("", docker, socket)
}
