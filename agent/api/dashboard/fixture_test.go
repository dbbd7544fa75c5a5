package dashboard_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/websession"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// markup is text that must never be interpreted as HTML.
const markup = `<img src=x id=injected>`

// A fixture is an API server without controllers, whose node has fake containers.
type fixture struct {
	*apitest.World
	url string
}

func newFixture(tb testing.TB) *fixture {
	tb.Helper()
	f := &fixture{World: apitest.Start(tb)}
	node := fakeNode{store: f.Consensus.Store()}
	f.Server.Neglect = neglect.New(f.Backend, node, func() ([]string, error) { return nil, nil })
	f.Server.Cfg.Pods = node
	f.Server.Cfg.Containers = node
	f.Server.Cfg.UsageHistory = func(*skeinv1.NodeUsageHistoryRequest) (*skeinv1.UsageHistoryResponse, error) {
		day := make([]float64, 288)
		day[len(day)-1] = 730
		return &skeinv1.UsageHistoryResponse{CpuMilli: day, MemoryBytes: day, Requests: day, Errors: day}, nil
	}
	server := httptest.NewServer(f.Server.ClientHandler())
	tb.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	f.url = server.URL
	return f
}

// A fakeNode reports 7 millicores and 20 MiB for each Pod, and the same log.
type fakeNode struct {
	backend.Pods
	backend.Containers
	store *state.Store
}

func (n fakeNode) Usage(context.Context) (out []*skeinv1.ContainerUsage, _ error) {
	for _, row := range n.store.List(object.KindPod, "", "") {
		out = append(out, &skeinv1.ContainerUsage{PodUid: row.UID, Container: "c", CpuMilli: 7, MemoryBytes: 20 << 20})
	}
	return out, nil
}

func (fakeNode) ListHosts(context.Context, *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error) {
	return &skeinv1.ListHostsResponse{}, nil
}

func (fakeNode) Samples(context.Context, ...string) ([]*skeinv1.ContainerSample, error) {
	return nil, nil
}

func (fakeNode) PodLogs(_ context.Context, _ *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	for i, line := range []string{"\x1b[31mred\x1b[0m " + markup, strings.Repeat("x", 1<<20), "last"} {
		if err := send(&skeinv1.LogsResponse{Pod: "web-0", Container: "c", TimeUnixNano: int64(i+1) * 1e9, Line: []byte(line)}); err != nil {
			return err
		}
	}
	return nil
}

func manifest(namespace, name string, replicas int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  replicas: %[3]d
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec: {containers: [{name: c, image: "example.com/%[2]s:1.2", resources: {requests: {cpu: 100m}}}]}
`, namespace, name, replicas)
}

func (f *fixture) statefulSet(namespace, name string) *appsv1.StatefulSet {
	f.T.Helper()
	row, ok := f.Consensus.Store().Get(state.Key{Kind: object.KindStatefulSet, Namespace: namespace, Name: name})
	if !ok {
		f.T.Fatalf("%s does not exist", name)
	}
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil {
		f.T.Fatal(err)
	}
	return set.DeepCopy()
}

// run creates a StatefulSet and its Pods. The Pods beyond the first ready ones are crashing.
func (f *fixture) run(namespace, name string, replicas, ready int) {
	f.T.Helper()
	f.MustApply("apiVersion: v1\nkind: Namespace\nmetadata: {name: " + namespace + "}\n---\n" + manifest(namespace, name, replicas))
	set := f.statefulSet(namespace, name)
	set.Status = appsv1.StatefulSetStatus{
		ObservedGeneration: set.Generation, Replicas: int32(replicas), UpdatedReplicas: int32(replicas), ReadyReplicas: int32(ready), AvailableReplicas: int32(ready),
	}
	f.Put(set)
	for i := range replicas {
		podName := fmt.Sprintf("%s-%d", name, i)
		pod := &corev1.Pod{Spec: set.Spec.Template.Spec, ObjectMeta: metav1.ObjectMeta{
			Name: podName, Namespace: namespace, UID: types.UID(namespace + podName), Labels: set.Spec.Template.Labels,
			CreationTimestamp: metav1.Now(), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)},
		}}
		pod.Spec.NodeName = "n1"
		pod.Status.Phase = corev1.PodRunning
		container := corev1.ContainerStatus{Name: "c", RestartCount: 4, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: markup}}}
		if i < ready {
			container = corev1.ContainerStatus{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
			pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{container}
		f.Put(pod)
	}
}

// populate creates the healthy application default/web with a URL, and the failing secret/vault.
func (f *fixture) populate() {
	f.T.Helper()
	f.run("default", "web", 2, 2)
	f.run("secret", "vault", 1, 0)
	f.MustApply(`apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {skein.dev/tls: auto}}
spec: {rules: [{host: web.localhost, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
`)
	for namespace, name := range map[string]string{"default": "web-0", "secret": "vault-0"} {
		f.Put(&corev1.Event{
			ObjectMeta: metav1.ObjectMeta{Name: "e", Namespace: namespace, UID: types.UID("e" + namespace)}, LastTimestamp: metav1.Now(),
			InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: name},
			Type:           corev1.EventTypeWarning, Reason: "Unhealthy", Message: "probe said " + markup,
		})
	}
}

// A user calls the dashboard with a token.
type user struct {
	*fixture
	token *skeinv1.CreateTokenResponse
	build string
}

func (f *fixture) user(role, namespace string) *user {
	f.T.Helper()
	token, err := f.Root.CreateToken(f.T.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: namespace})
	if err != nil {
		f.T.Fatal(err)
	}
	u := &user{fixture: f, token: token}
	_, page := u.get("apply")
	match := regexp.MustCompile(`data-build="(\w+)"`).FindStringSubmatch(page)
	if match == nil {
		f.T.Fatalf("the page has no build: %s", page)
	}
	u.build = match[1]
	return u
}

func (u *user) do(method, path, accept, body string) *http.Response {
	u.T.Helper()
	req, err := http.NewRequestWithContext(u.T.Context(), method, u.url+path, strings.NewReader(body))
	if err != nil {
		u.T.Fatal(err)
	}
	req.Header = http.Header{"Authorization": {"Bearer " + u.token.GetToken()}, "Accept": {accept}, "Content-Type": {"application/x-www-form-urlencoded"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		u.T.Fatal(err)
	}
	return resp
}

func (u *user) fetch(method, path, body string) (int, string) {
	u.T.Helper()
	resp := u.do(method, path, "text/html", body)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		u.T.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func (u *user) get(page string) (int, string) {
	u.T.Helper()
	return u.fetch(http.MethodGet, websession.PathDashboard+page, "")
}

func (u *user) post(page string, form url.Values) (int, string) {
	u.T.Helper()
	form.Set("build", u.build)
	return u.fetch(http.MethodPost, websession.PathDashboard+page, form.Encode())
}

// stream opens the event stream of a page, whose URL must have a query. The returned function
// returns the next event, or an empty name at the end of the stream.
func (u *user) stream(page string) (next func() (name string, data json.RawMessage)) {
	u.T.Helper()
	resp := u.do(http.MethodGet, websession.PathDashboard+page+"&build="+u.build, "text/event-stream", "")
	u.T.Cleanup(func() { _ = resp.Body.Close() })
	lines := bufio.NewReader(resp.Body)
	return func() (name string, data json.RawMessage) {
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				return "", nil
			}
			if text, ok := strings.CutPrefix(line, "event: "); ok {
				name = strings.TrimSpace(text)
			} else if text, ok := strings.CutPrefix(line, "data: "); ok {
				return name, json.RawMessage(text)
			}
		}
	}
}

// awaitContent returns the first update that contains text.
func awaitContent(t *testing.T, next func() (string, json.RawMessage), text string) (content string) {
	t.Helper()
	for range 6 {
		if name, data := next(); name == "content" {
			if err := json.Unmarshal(data, &content); err != nil {
				t.Fatal(err)
			}
		}
		if strings.Contains(content, text) {
			return content
		}
	}
	t.Fatalf("no update contains %q; the last one is:\n%s", text, content)
	return ""
}

func wantText(t testing.TB, page string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(page, text) {
			t.Errorf("the response lacks %q:\n%s", text, page)
		}
	}
}

func wantNoText(t testing.TB, page string, unwanted ...string) {
	t.Helper()
	for _, text := range unwanted {
		if strings.Contains(page, text) {
			t.Errorf("the response contains %q:\n%s", text, page)
		}
	}
}
