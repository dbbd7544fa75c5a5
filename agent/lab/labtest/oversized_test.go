//go:build lab

package labtest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

var anonymousMemory = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

// limitMemory moves a node's agent into a cgroup with a memory limit, which "lab down" removes. It
// returns the path of the file that reports the cgroup's peak usage.
func (l *lab) limitMemory(node string, limit int) (peak string) {
	l.Helper()
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0); err != nil {
			l.Fatal(err)
		}
	}
	root := "/sys/fs/cgroup/memory"
	limitFile := "memory.limit_in_bytes"
	swapFile := "memory.swappiness"
	peakFile := "memory.max_usage_in_bytes"
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		root = "/sys/fs/cgroup"
		limitFile = "memory.max"
		swapFile = "memory.swap.max"
		peakFile = "memory.peak"
	}
	dir := filepath.Join(root, "skein-lab", name, "agent-"+node)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		l.Fatal(err)
	}
	if limitFile == "memory.max" {
		for _, parent := range []string{root, filepath.Join(root, "skein-lab"), filepath.Dir(dir)} {
			write(filepath.Join(parent, "cgroup.subtree_control"), "+memory")
		}
	}
	pid := strconv.Itoa(l.agentPID(node))
	status, err := os.ReadFile("/proc/" + pid + "/status")
	if err != nil {
		l.Fatal(err)
	}
	// The memory that the agent already has stays charged to its previous cgroup.
	used, _ := strconv.Atoi(string(anonymousMemory.FindSubmatch(status)[1]))
	write(filepath.Join(dir, limitFile), strconv.Itoa(limit-used<<10))
	if _, err := os.Stat(filepath.Join(dir, swapFile)); err == nil {
		write(filepath.Join(dir, swapFile), "0")
	}
	write(filepath.Join(dir, "cgroup.procs"), pid)
	return filepath.Join(dir, peakFile)
}

type rawRequest struct{ name, method, path, media, encoding, body string }

// send returns the status and the start of the body, or 0 and the error.
func (s scraper) send(address string, r rawRequest) (code int, text string) {
	req, err := http.NewRequestWithContext(s.lab.Context(), r.method, "https://"+address+r.path, strings.NewReader(r.body))
	if err != nil {
		return 0, err.Error()
	}
	req.Header.Set("Authorization", "Bearer "+s.token)
	req.Header.Set("Content-Type", r.media)
	if r.encoding != "" {
		req.Header.Set("Content-Encoding", r.encoding)
	}
	res, err := s.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(res.Body, 4096))
	io.Copy(io.Discard, res.Body)
	return res.StatusCode, string(body)
}

const widgets = `{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: old, namespace: shop}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: widgets, labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}},
  rules: [{apiGroups: [example.test], resources: [widgets], verbs: ["*"]}]}
---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.test},
  spec: {group: example.test, scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, properties: {parts: {type: array, items: {type: object, properties: {note: {type: string, default: %s}}}}}}}}]}}`

const shopConfigMaps = "/api/v1/namespaces/shop/configmaps"

// oversizedRequests returns requests of the namespace shop that would each need hundreds of megabytes.
func oversizedRequests(dashboardBuild string) []rawRequest {
	const jsonType, applyType = "application/json", "application/apply-patch+yaml"
	items := func(item string, n int) string { return strings.TrimSuffix(strings.Repeat(item+",", n), ",") }
	field := func(number protowire.Number, value string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	apply := func(manifest string) string {
		body, _ := json.Marshal(map[string]any{"namespace": "shop", "manifest": []byte(manifest)})
		return string(body)
	}
	compress := func(text string) string {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		w.Write([]byte(text))
		w.Close()
		return b.String()
	}
	aliases := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: new}\ndata:\n  a: &a " + strings.Repeat("x", 1_000_000)
	for i := range 200 {
		aliases += fmt.Sprintf("\n  k%d: *a", i)
	}
	deep := strings.Repeat(`{"a":`, 4500) + "1" + strings.Repeat("}", 4500)
	parts := `{"apiVersion":"example.test/v1","kind":"Widget","metadata":{"name":"new"},"parts":[` + items("{}", 20_000) + "]}"
	pod := func(n int) string {
		return `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"new"},"spec":{"containers":[` + items("{}", n) + "]}}"
	}
	const pods, custom = "/api/v1/namespaces/shop/pods", "/apis/example.test/v1/namespaces/shop/widgets"
	return []rawRequest{
		{"aliases", "POST", shopConfigMaps, "application/yaml", "", aliases},
		{"aliases in server-side apply", "PATCH", shopConfigMaps + "/new?fieldManager=m", applyType, "", aliases},
		{"deep merge patch", "PATCH", shopConfigMaps + "/old", "application/merge-patch+json", "", deep},
		{"deep strategic patch", "PATCH", shopConfigMaps + "/old", "application/strategic-merge-patch+json", "", deep},
		{"deep JSON patch", "PATCH", shopConfigMaps + "/old", "application/json-patch+json", "", `[{"op":"add","path":"/a","value":` + deep + "}]"},
		{"empty items", "POST", pods, jsonType, "", pod(1_000_000)},
		{"empty items in protobuf", "POST", pods, "application/vnd.kubernetes.protobuf", "", "k8s\x00" + field(2, field(2, strings.Repeat(field(2, ""), 1_500_000)))},
		{"defaults", "POST", custom, jsonType, "", parts},
		{"defaults in server-side apply", "PATCH", custom + "/new?fieldManager=m", applyType, "", parts},
		{"aliases in a manifest", "POST", skeinv1connect.ClusterServiceApplyProcedure, jsonType, "", apply(aliases)},
		{"defaults in a manifest", "POST", skeinv1connect.ClusterServiceApplyProcedure, jsonType, "", apply(parts)},
		{"many documents", "POST", skeinv1connect.ClusterServiceApplyProcedure, jsonType, "gzip", compress(apply(strings.Repeat(pod(30_000)+"\n---\n", 60)))},
		{"compressed message", "POST", skeinv1connect.ClusterServiceApplyProcedure, jsonType, "gzip", compress(strings.Repeat(" ", 200<<20))},
		{"empty references", "POST", skeinv1connect.ClusterServiceDeleteProcedure, "application/proto", "gzip", compress(strings.Repeat(field(1, ""), 8_000_000))},
		{"aliases in the dashboard", "POST", "/dashboard/apply", "application/x-www-form-urlencoded", "", url.Values{"build": {dashboardBuild}, "namespace": {"shop"}, "manifest": {aliases}}.Encode()},
	}
}

var (
	namesLimit     = regexp.MustCompile(`MiB|levels deep|more than \d+ values|[Tt]oo many large requests`)
	dashboardBuild = regexp.MustCompile(`build=(\w+)`)
)

func TestOversizedRequestsLeaveTheLeader(t *testing.T) {
	const requests, memoryLimit = 50, 512_000_000
	l := startLab(t, 3)
	l.apply(fmt.Sprintf(widgets, strings.Repeat("x", 20_000)))
	var addresses []string
	for _, node := range l.nodes() {
		addresses = append(addresses, node.Annotations[object.AnnotationAdvertise])
	}
	admin := l.scraper("admin")
	admin.client.Timeout = 2 * time.Minute
	admin.client.Transport.(*http.Transport).ForceAttemptHTTP2 = true
	user := admin
	user.token = strings.TrimSpace(l.skein("token", "create", "-n", "shop", "--role", "edit", "--quiet"))
	term := func() string {
		_, text := admin.get(addresses[0], "/metrics/cluster")
		return raftTerm.FindString(text)
	}
	_, page := user.get(addresses[0], "/dashboard/apply")
	build := dashboardBuild.FindStringSubmatch(page)
	termBefore := term()
	if build == nil || termBefore == "" {
		t.Fatalf("got the Raft term %q and the page %.500s", termBefore, page)
	}
	pids := map[string]int{}
	peaks := map[string]string{}
	for node := range l.nodes() {
		pids[node] = l.agentPID(node)
		peaks[node] = l.limitMemory(node, memoryLimit)
	}

	// flood sends the requests at once, to all nodes. Another user writes meanwhile.
	flood := func(kinds []rawRequest, ok func(r rawRequest, code int, text string) bool) {
		var wg sync.WaitGroup
		for i := range requests {
			wg.Go(func() {
				r := kinds[i%len(kinds)]
				code, text := user.send(addresses[i/len(kinds)%len(addresses)], r)
				if !ok(r, code, text) {
					t.Errorf("%s: got status %d and %.500s", r.name, code, text)
				} else if i < len(kinds) {
					t.Logf("%s: %d %.220s", r.name, code, strings.Join(strings.Fields(text), " "))
				}
			})
		}
		for _, size := range []int{10, 900_000} {
			body := `{"metadata":{"generateName":"other-"},"data":{"k":"` + strings.Repeat("x", size) + `"}}`
			if code, text := admin.send(addresses[0], rawRequest{"", "POST", "/api/v1/namespaces/default/configmaps", "application/json", "", body}); code != http.StatusCreated {
				t.Errorf("another user's write of %d bytes: got status %d and %.500s", size, code, text)
			}
		}
		wg.Wait()
	}
	flood(oversizedRequests(build[1]), func(r rawRequest, code int, text string) bool {
		return (code/100 == 4 || strings.HasPrefix(r.path, "/dashboard/")) && namesLimit.MatchString(text)
	})

	// Large requests below the limits are decoded, so only taking turns keeps them within the memory.
	keys := make([]string, 15_000)
	for i := range keys {
		keys[i] = fmt.Sprintf(`"k%d":""`, i)
	}
	config := `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"large"},"data":{` + strings.Join(keys, ",") + "}}"
	flood([]rawRequest{{"many keys", "PATCH", shopConfigMaps + "/large?fieldManager=m&dryRun=All", "application/apply-patch+yaml", "", config}},
		func(_ rawRequest, code int, _ string) bool { return code == http.StatusCreated })

	for node, pid := range pids {
		peak, _ := os.ReadFile(peaks[node]) // older kernels do not report it
		t.Logf("%s grew by up to %s bytes", node, bytes.TrimSpace(peak))
		if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)); err != nil || !anonymousMemory.Match(status) {
			t.Errorf("the agent of %s has exited", node)
		}
	}
	if after := term(); after != termBefore {
		t.Errorf("the Raft term changed from %q to %q", termBefore, after)
	}
}
