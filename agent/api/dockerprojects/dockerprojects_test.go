package dockerprojects_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A world has the namespaces shop and proxy. It is also the guard and the inspector of the node n1.
type world struct {
	*apitest.World
	inspection.Node
	t      *testing.T
	client skeinv1connect.DockerProjectServiceClient

	containers map[string][]*skeinv1.DockerContainer // by namespace
	ports      map[string][]int32                    // by UID

	mu        sync.Mutex
	awaited   uint64
	awaitErr  error
	requested []int32 // ports
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{World: apitest.New(t), t: t}
	w.Server.DockerProjects.Guard = fakeGuard{w}
	w.Server.Inspection.Local = w
	w.client = skeinv1connect.NewDockerProjectServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: proxy}}")
	return w
}

type fakeGuard struct{ *world }

func (fakeGuard) EngineID(context.Context) (string, error) { return "engine", nil }

func (g fakeGuard) Await(_ context.Context, version uint64, _ []string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.awaited = version
	return g.awaitErr
}

func (g fakeGuard) Containers(_ context.Context, namespace string) ([]*skeinv1.DockerContainer, error) {
	return g.containers[namespace], nil
}

func (w *world) OpenPorts(_ context.Context, req *skeinv1.OpenPortsRequest) (*skeinv1.OpenPortsResponse, error) {
	out := &skeinv1.OpenPortsResponse{Pods: map[string]*skeinv1.PortList{}}
	for _, uid := range req.GetPodUids() {
		out.Pods[uid] = &skeinv1.PortList{Ports: slices.Clone(w.ports[uid])}
	}
	return out, nil
}

// RequestPage serves only shop.test.
func (w *world) RequestPage(_ context.Context, req *skeinv1.RequestPageRequest) (*skeinv1.RequestPageResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requested = append(w.requested, req.GetPort())

	if req.GetHost() != "shop.test" {
		return &skeinv1.RequestPageResponse{Status: 404}, nil
	}
	return &skeinv1.RequestPageResponse{Status: 200, Content: &skeinv1.PageSummary{MediaType: "text/html", Title: "Shop", Size: 1000}}, nil
}

func record(namespace string, phase dockerproject.Phase) *dockerproject.Project {
	return &dockerproject.Project{Namespace: namespace, Spec: dockerproject.Spec{Phase: phase, Node: "n1", Name: namespace, EngineRoot: "/var/lib/docker"}}
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) request(projects ...*dockerproject.Project) *skeinv1.PutDockerProjectsRequest {
	request := &skeinv1.PutDockerProjectsRequest{}
	for _, p := range projects {
		data, err := json.Marshal(p)
		w.check(err)
		request.Projects = append(request.Projects, data)
	}
	return request
}

func (w *world) put(projects ...*dockerproject.Project) error {
	response, err := w.client.PutDockerProjects(w.t.Context(), w.request(projects...))
	for i, data := range response.GetProjects() {
		w.check(json.Unmarshal(data, projects[i]))
	}
	return err
}

func (w *world) stored(namespace string) *dockerproject.Project {
	p, err := object.DockerProjectOf(w.Consensus.Store(), namespace)
	w.check(err)
	return p
}

func (w *world) expectError(err error, code connect.Code, text string) {
	w.t.Helper()
	if connect.CodeOf(err) != code || !strings.Contains(fmt.Sprint(err), text) {
		w.t.Errorf("got %v, want %s with %q", err, code, text)
	}
}

func TestPutComparesTheGeneration(t *testing.T) {
	w := newWorld(t)
	shop, proxy := record("shop", dockerproject.InPreparing), record("proxy", dockerproject.InPreparing)
	w.check(w.put(shop, proxy))
	stale := *proxy

	// The node's reports cause no conflict.
	w.check(w.Server.DockerProjects.Report(t.Context(), "proxy", &dockerproject.Status{Failure: "hung"}))
	proxy.Phase = dockerproject.InStarting
	repeated := *proxy
	w.check(w.put(proxy))
	w.check(w.put(&repeated))
	if proxy.Generation != 2 || !proxy.SkeinRan || !cmp.Equal(proxy, &repeated) {
		t.Errorf("got %+v, and %+v after a repetition", proxy, repeated)
	}

	shop.Phase = dockerproject.InStopping
	stale.Phase = dockerproject.InStopping
	w.expectError(w.put(shop, &stale), connect.CodeAborted, "project proxy has changed")
	if phase := w.stored("shop").Phase; phase != dockerproject.InPreparing {
		t.Errorf("half of a group has moved on to %s", phase)
	}
}

func TestPutWaitsForTheNodeEvenWithoutAChange(t *testing.T) {
	w := newWorld(t)
	w.awaitErr = errors.New("the disk is full")
	shop := record("shop", dockerproject.OutStopping)
	for range 2 {
		w.expectError(w.put(shop), connect.CodeFailedPrecondition, "the disk is full")
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if row, _ := w.Consensus.Store().Get(object.DockerProjectKey("shop")); row.Version != w.awaited {
		t.Errorf("the node has awaited version %d, want %d", w.awaited, row.Version)
	}
}

func TestRefusedRecords(t *testing.T) {
	w := newWorld(t)
	w.check(w.put(record("proxy", dockerproject.Moved)))
	for want, change := range map[string]func(*dockerproject.Project){
		"unknown phase":               func(p *dockerproject.Project) { p.Phase = "Other" },
		"absolute path":               func(p *dockerproject.Project) { p.EngineRoot = "" },
		"not in the cluster":          func(p *dockerproject.Project) { p.Node = "n2" },
		"linked with namespace proxy": func(p *dockerproject.Project) { p.Name = "proxy" },
		"missing":                     func(p *dockerproject.Project) { p.Namespace = "missing" },
	} {
		p := record("shop", dockerproject.InPreparing)
		change(p)
		if err := w.put(p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestDockerGetsNoProjectThatStillRuns(t *testing.T) {
	w := newWorld(t)
	pod := objecttest.RunningPod("db", "n1")
	pod.Namespace = "shop"
	w.Put(pod)
	w.expectError(w.put(record("shop", dockerproject.InPreparing)), connect.CodeFailedPrecondition, "its Pod db runs")

	shop := record("shop", dockerproject.OutStopping)
	w.check(w.put(shop))
	shop.Phase = dockerproject.OutStarting
	w.expectError(w.put(shop), connect.CodeFailedPrecondition, "its Pod db runs")

	pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
	w.Put(pod)
	w.check(w.put(shop))
}

func TestProjectDoesNotLeaveDuringATrial(t *testing.T) {
	w := newWorld(t)
	w.PutTrial("shop", &release.Trial{Phase: release.TrialClosing})
	w.expectError(w.put(record("shop", dockerproject.OutStopping)), connect.CodeFailedPrecondition, "trial")
}

func TestOnlyAdministratorsMoveProjects(t *testing.T) {
	w := newWorld(t)
	w.check(w.put(record("shop", dockerproject.Moved), record("proxy", dockerproject.Moved)))
	ctx := t.Context()
	namespaces := []string{"shop"}

	for _, user := range []*skeinv1.CreateTokenRequest{{Role: "edit", Namespace: "shop"}, {Role: "admin", Namespace: "shop"}, {Role: "edit"}} {
		token, err := w.Root.CreateToken(ctx, user)
		w.check(err)
		c := skeinv1connect.NewDockerProjectServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))

		for _, err := range []error{
			apitest.ErrorOf(c.LocateDockerEngine(ctx, &skeinv1.LocateDockerEngineRequest{})),
			apitest.ErrorOf(c.PutDockerProjects(ctx, w.request(record("shop", dockerproject.Returned)))),
			apitest.ErrorOf(c.DeleteDockerProject(ctx, &skeinv1.DeleteDockerProjectRequest{Namespace: "shop"})),
			apitest.ErrorOf(c.TakeDockerBaseline(ctx, &skeinv1.TakeDockerBaselineRequest{Namespace: "shop"})),
			apitest.FirstError(c.HoldDockerMove(ctx, &skeinv1.HoldDockerMoveRequest{Namespaces: namespaces})),
			apitest.FirstError(c.JudgeDockerMove(ctx, &skeinv1.JudgeDockerMoveRequest{Namespaces: namespaces})),
		} {
			apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
		}

		own, err := c.ListDockerProjects(ctx, &skeinv1.ListDockerProjectsRequest{Namespace: "shop"})
		if err != nil || len(own.GetProjects()) != 1 {
			t.Errorf("%v cannot read its record: %v", user, err)
		}
		if _, err := c.ListDockerProjects(ctx, &skeinv1.ListDockerProjectsRequest{}); (err == nil) != (user.GetNamespace() == "") {
			t.Errorf("%v lists all records: %v", user, err)
		}
	}

	_, err := w.client.DeleteDockerProject(ctx, &skeinv1.DeleteDockerProjectRequest{Namespace: "shop"})
	if err != nil || w.stored("shop") != nil {
		t.Errorf("the administrator cannot delete a record: %v", err)
	}
}

func TestPeerCallsAreRestricted(t *testing.T) {
	w := newWorld(t)
	w.check(w.put(record("shop", dockerproject.Moved)))
	ctx := t.Context()

	other := skeinv1connect.NewDockerPeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))
	for _, err := range []error{
		apitest.ErrorOf(other.DescribeDockerEngine(ctx, &skeinv1.DescribeDockerEngineRequest{})),
		apitest.ErrorOf(other.AwaitDockerProjects(ctx, &skeinv1.AwaitDockerProjectsRequest{})),
		apitest.ErrorOf(other.ListDockerContainers(ctx, &skeinv1.ListDockerContainersRequest{Namespace: "shop"})),
		apitest.ErrorOf(other.ReportDockerGuard(ctx, &skeinv1.ReportDockerGuardRequest{Namespace: "shop", Status: []byte("{}")})),
	} {
		w.expectError(err, connect.CodePermissionDenied, "")
	}
}

func TestLocate(t *testing.T) {
	w := newWorld(t)
	node, _ := w.Backend.Node("n1")
	node.Status.NodeInfo.BootID = "boot"
	w.Put(node)
	locate := func(boot, engine string) (*skeinv1.LocateDockerEngineResponse, error) {
		return w.client.LocateDockerEngine(t.Context(), &skeinv1.LocateDockerEngineRequest{BootId: boot, EngineId: engine})
	}

	if found, err := locate("boot", "engine"); err != nil || found.GetNode() != "n1" {
		t.Errorf("got %v, %v", found, err)
	}
	w.expectError(apitest.ErrorOf(locate("laptop", "engine")), connect.CodeFailedPrecondition, "not a node")
	w.expectError(apitest.ErrorOf(locate("boot", "rootless")), connect.CodeFailedPrecondition, "another Docker engine")
}

func TestStatusReportsAnInterruptedMove(t *testing.T) {
	w := newWorld(t)
	hold := func(ctx context.Context, id string) error {
		stream, err := w.client.HoldDockerMove(ctx, &skeinv1.HoldDockerMoveRequest{Id: id, Namespaces: []string{"shop"}})
		w.check(err)
		_, err = stream.Receive()
		return err
	}
	status := func() string {
		o, err := w.Server.Diagnoser.Overview(t.Context())
		w.check(err)
		return fmt.Sprint("problems: ", o.Summaries, " notes: ", o.Notes)
	}

	command, kill := context.WithCancel(t.Context())
	defer kill()
	w.check(hold(command, "first"))
	w.check(w.put(record("shop", dockerproject.OutWriting)))
	if got := status(); strings.Contains(got, "interrupted") || !strings.Contains(got, "to Docker is in progress") {
		t.Errorf("during the move: %s", got)
	}
	w.expectError(hold(t.Context(), "second"), connect.CodeFailedPrecondition, "is moving project shop")

	kill()
	for deadline := time.Now().Add(time.Minute); w.Server.DockerProjects.IsHeld("shop") && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
	want := `the move of project shop to Docker was interrupted, and neither skein nor Docker may start it; to continue, run "skein down --to-docker -p shop" on n1`
	if problems, _, _ := strings.Cut(status(), "notes:"); !strings.Contains(problems, want) {
		t.Errorf("after the interruption: %s", problems)
	}
	w.check(hold(t.Context(), "second"))
}

func TestReturnedProjectsShareOneNote(t *testing.T) {
	w := newWorld(t)
	w.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: notes}}`)
	w.check(w.put(record("shop", dockerproject.Returned), record("notes", dockerproject.Returned)))

	o, err := w.Server.Diagnoser.Overview(t.Context())
	w.check(err)

	if got := fmt.Sprint(o.Notes); strings.Count(got, "Docker") != 1 || !strings.Contains(got, "Docker has notes, shop; volumes that remain") {
		t.Errorf("the notes are %s", got)
	}
}

func TestStopsCauseOneNoticeAndAWarning(t *testing.T) {
	w := newWorld(t)
	advance := w.StopClock()
	w.check(w.put(record("shop", dockerproject.Moved)))
	pod := objecttest.RunningPod("db", "n1")
	pod.Namespace = "shop"
	w.Put(pod)

	notices := map[string]bool{}
	for range 3 {
		stop := dockerproject.Stop{Container: "shop-db-1", At: w.Server.Cfg.Now(), Overlapped: true}
		w.check(w.Server.DockerProjects.Report(t.Context(), "shop", &dockerproject.Status{Stops: []dockerproject.Stop{stop}}))
		advance(time.Hour)

		o, err := w.Server.Diagnoser.Overview(t.Context())
		w.check(err)
		for _, notice := range o.Notices {
			notices[notice.ID] = true
		}
		if !strings.Contains(strings.Join(o.Warnings, "\n"), "Docker started shop-db-1") {
			t.Errorf("the warnings are %q", o.Warnings)
		}
	}
	if len(notices) != 1 {
		t.Errorf("got the notices %v, want one", notices)
	}

	explanation, err := w.Server.Diagnoser.ExplainObject(t.Context(), &skeinv1.ObjectRef{Kind: "pod", Namespace: "shop", Name: "db"})
	if err != nil || !strings.Contains(fmt.Sprint(explanation.Findings), "Docker started shop-db-1") {
		t.Errorf("explain: %v, %v", explanation, err)
	}

	advance(dockerproject.StopMemory)
	if o, err := w.Server.Diagnoser.Overview(t.Context()); err != nil || strings.Contains(o.Text(), "Docker") {
		t.Errorf("after a day: %v\n%s", err, o.Text())
	}
}

func TestBaselineCoversTheSitesBehindTheProxy(t *testing.T) {
	w := newWorld(t)
	w.containers = map[string][]*skeinv1.DockerContainer{
		"proxy": {{Uid: "traefik", Service: "traefik", Published: map[int32]int32{8000: 80}}},
		"shop": {
			{Uid: "web", Service: "Web_App", Labels: map[string]string{"traefik.http.routers.shop.rule": "Host(`shop.test`)"}},
			{Uid: "db", Service: "db"},
			{Uid: "console", Service: "console", Labels: map[string]string{"traefik.http.routers.console.rule": "Host(`console.test`)"}},
		},
	}
	w.ports = map[string][]int32{"traefik": {8000}, "web": {8080}, "db": {5432}, "console": {9000}}
	shop, proxy := record("shop", dockerproject.InPreparing), record("proxy", dockerproject.InPreparing)
	shop.Containers = []dockerproject.Container{{ID: "console", Name: "console", Service: "console", Running: true, Unready: true}} // is left stopped
	proxy.Group = []string{"proxy", "shop"}
	proxy.Hosts = []string{"default.test", "shop.test"}
	w.check(w.put(shop, proxy))

	var got []string
	for _, namespace := range proxy.Group {
		_, err := w.client.TakeDockerBaseline(t.Context(), &skeinv1.TakeDockerBaselineRequest{Namespace: namespace})
		w.check(err)

		row, _ := w.Consensus.Store().Get(object.DockerProjectKey(namespace))
		var baseline release.Inspection
		w.check(json.Unmarshal(objecttest.Decode(t, row).(*cluster.DockerProject).Baseline, &baseline))
		for _, page := range baseline.Pages {
			got = append(got, fmt.Sprintf("%s %d %q", page.Address, page.Status, page.Content.Title))
		}
	}
	want := []string{`traefik:8000/ 404 ""`, `shop.test/ on traefik:8000 200 "Shop"`, `default.test/ on traefik:8000 404 ""`, `shop.test/ on web-app:8080 200 "Shop"`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if slices.Contains(w.requested, 5432) {
		t.Error("the database got a request")
	}

	for _, phase := range []dockerproject.Phase{dockerproject.InStarting, dockerproject.Moved} {
		shop.Phase = phase
		w.check(w.put(shop))
		if got := w.stored("shop").Status.HasBaseline; got != phase.Moving() {
			t.Errorf("in phase %s, HasBaseline = %v", phase, got)
		}
	}
}
