//go:build lab

package labtest

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// scraper scrapes a lab's nodes as Prometheus does, from n1's network namespace.
type scraper struct {
	lab    *lab
	client *http.Client
	token  string
}

func (l *lab) scraper(role string) scraper {
	l.Helper()
	var created struct{ Token, CAPEM string }
	if err := json.Unmarshal([]byte(l.skein("token", "create", "--role", role, "-o", "json")), &created); err != nil {
		l.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(created.CAPEM))
	transport := &http.Transport{DialContext: l.onHost("n1").Dial, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "skein"}}
	l.Cleanup(transport.CloseIdleConnections)
	return scraper{l, &http.Client{Transport: transport, Timeout: 10 * time.Second}, created.Token}
}

func (s scraper) get(address, path string) (code int, text string) {
	s.lab.Helper()
	req, err := http.NewRequestWithContext(s.lab.Context(), http.MethodGet, "https://"+address+path, nil)
	if err != nil {
		s.lab.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.token)
	res, err := s.client.Do(req)
	if err != nil {
		s.lab.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		s.lab.Fatal(err)
	}
	return res.StatusCode, string(body)
}

var workingSet = regexp.MustCompile(`(?m)^container_memory_working_set_bytes\{.*pod="([^"]+)"\} (\S+)$`)

// A metrics token can discover and scrape four nodes, including a non-voter, but grants nothing
// else. "skein top" shows the same values as the metrics.
func TestPrometheusScrapesEveryNode(t *testing.T) {
	l := startLab(t, 4)
	l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", "8", "--port", "8080")
	s := l.scraper("metrics")
	code, text := s.get("10.213.0.4:7373", "/metrics/targets")
	var groups []struct {
		Targets []string
		Labels  map[string]string
	}
	if err := json.Unmarshal([]byte(text), &groups); err != nil || code != http.StatusOK {
		t.Fatalf("GET /metrics/targets: got status %d, body %s, error %v; want 200 and valid JSON", code, text, err)
	}
	memory := map[string]int64{}
	seen := map[string]bool{}
	for _, g := range groups {
		path := g.Labels["__metrics_path__"]
		if path == "" {
			path = "/metrics"
		}
		code, text := s.get(g.Targets[0], path)
		if code != http.StatusOK {
			t.Errorf("scrape %v: got status %d, want 200: %s", g, code, text)
		}
		seen[g.Labels["instance"]] = true
		if g.Labels["instance"] == "cluster" {
			contains(l, "the cluster", text, `kube_deployment_status_replicas_available{deployment="web",namespace="default"} 8`)
		} else {
			contains(l, g.Labels["instance"], text, "skein_build_info{")
		}
		for _, m := range workingSet.FindAllStringSubmatch(text, -1) {
			bytes, err := strconv.ParseFloat(m[2], 64)
			if err != nil {
				t.Fatal(err)
			}
			memory[m[1]] += int64(bytes)
		}
	}
	if len(seen) != 5 || len(memory) != 8 {
		t.Errorf("got %d targets and %d Pods, want 5 targets (4 nodes and the cluster) and 8 Pods", len(seen), len(memory))
	}
	for line := range strings.Lines(l.skein("top", "pods", "--no-headers")) {
		f := strings.Fields(line)
		var shown int64
		if _, err := fmt.Sscanf(f[2], "%dMi", &shown); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if exported := memory[f[0]] >> 20; shown < exported-1 || shown > exported+1 {
			t.Errorf("top shows %d MiB for %s, but its node exports %d", shown, f[0], exported)
		}
		delete(memory, f[0])
	}
	if len(memory) > 0 {
		t.Errorf("top does not show %v", memory)
	}
	admin := l.scraper("admin")
	for _, address := range []string{"10.213.0.1:7373", "10.213.0.4:7373"} {
		if code, _ := s.get(address, "/debug/pprof/heap"); code != http.StatusForbidden {
			t.Errorf("profile of %s with a metrics token: got %d, want %d", address, code, http.StatusForbidden)
		}
		if code, text := admin.get(address, "/debug/pprof/heap"); code != http.StatusOK || text == "" {
			t.Errorf("profile of %s with an admin token: got %d, want 200 and a profile", address, code)
		}
	}
}
