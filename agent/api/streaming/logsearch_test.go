package streaming_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// storedLines is an archive and a shim with fixed contents.
type storedLines struct {
	backend.Pods
	backend.History
	archived, live, later []*skeinv1.LogsResponse
	query                 *skeinv1.ReadHistoryRequest
}

func sendAll(lines []*skeinv1.LogsResponse, send func(*skeinv1.LogsResponse) error) error {
	for _, l := range lines {
		if err := send(proto.CloneOf(l)); err != nil {
			return err
		}
	}
	return nil
}

func (s *storedLines) Read(_ context.Context, req *skeinv1.ReadHistoryRequest, each func(*skeinv1.LogsResponse) error) error {
	s.query = req
	return sendAll(s.archived, each)
}

func (s *storedLines) PodLogs(_ context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	if req.GetFollow() {
		return sendAll(s.later, send)
	}
	return sendAll(s.live, send)
}

func line(pod string, at int64, text string) *skeinv1.LogsResponse {
	text, partial := strings.CutSuffix(text, "…")
	return &skeinv1.LogsResponse{Pod: pod, Container: "c", TimeUnixNano: at, Line: []byte(text), Partial: partial}
}

func readLogs(t *testing.T, client skeinv1connect.ClusterServiceClient, req *skeinv1.LogsRequest) (lines []string, err error) {
	t.Helper()
	stream, err := client.Logs(t.Context(), req)
	for err == nil {
		var msg *skeinv1.LogsResponse
		if msg, err = stream.Receive(); err == nil {
			notice, _, _ := strings.Cut(msg.GetNotice(), " of pod")
			lines = append(lines, string(msg.GetLine())+notice)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return lines, err
}

func TestLogSearch(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "new", Namespace: "default", UID: "new", Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}},
	})
	type lines = []*skeinv1.LogsResponse
	afterGap := line("old", 20, "late")
	afterGap.PreviousUnixNano = 15
	archived := lines{line("old", 10, "start"), line("old", 10, "start"), line("old", 11, "er…"), line("old", 12, "ror"), line("new", 30, "a"), line("new", 31, "b")}
	live := lines{line("new", 30, "a"), line("new", 30, "b"), line("new", 40, "error 2")}
	for name, c := range map[string]struct {
		req             *skeinv1.LogsRequest
		archived, later lines
		want            []string
	}{
		"no history":   {req: &skeinv1.LogsRequest{TailLines: -1}, archived: archived, want: []string{"a", "b", "error 2"}},
		"history":      {req: &skeinv1.LogsRequest{History: true, TailLines: -1}, archived: archived, want: []string{"start", "er", "ror", "a", "b", "error 2"}},
		"tail":         {req: &skeinv1.LogsRequest{History: true, TailLines: 1}, archived: archived, want: []string{"er", "ror", "error 2"}},
		"grep":         {req: &skeinv1.LogsRequest{History: true, TailLines: -1, Grep: "^error"}, archived: archived, want: []string{"error", "error 2"}},
		"grep in tail": {req: &skeinv1.LogsRequest{TailLines: 1, Grep: "^[ab]$"}, want: []string{"b"}},
		"gap":          {req: &skeinv1.LogsRequest{History: true, TailLines: -1}, archived: lines{afterGap}, want: []string{"late", "a", "b", "error 2", "some lines"}},
		"follow": {
			req: &skeinv1.LogsRequest{History: true, TailLines: 0, Follow: true}, archived: archived,
			later: append(slices.Clone(live), line("new", 50, "next")), want: []string{"next"},
		},
		"follow after rotation": {
			req:   &skeinv1.LogsRequest{History: true, TailLines: 0, Follow: true},
			later: lines{line("new", 50, "next")}, want: []string{"lines", "next"},
		},
	} {
		stored := &storedLines{archived: c.archived, live: live, later: c.later}
		w.Server.Cfg.Pods = stored
		w.Server.Cfg.History = stored
		c.req.LabelSelector = "app=web"
		got, err := readLogs(t, w.Root, c.req)
		if diff := cmp.Diff(c.want, got); diff != "" || err != nil {
			t.Errorf("%s: error %v, lines (-want +got):\n%s", name, err, diff)
		}
	}
	for _, req := range []*skeinv1.LogsRequest{{Grep: "("}, {Grep: strings.Repeat("a", 2000)}, {UntilMs: 1, Follow: true}} {
		req.LabelSelector = "app=web"
		_, err := readLogs(t, w.Root, req)
		apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	}
}

func TestLogsOfJobWithoutPods(t *testing.T) {
	w := apitest.New(t)
	created := metav1.NewTime(w.Server.Cfg.Now().Add(-time.Hour))
	failed := batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue}}}
	w.Put(&batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "failed", Namespace: "default", UID: "a", CreationTimestamp: created}, Status: failed})
	w.Put(&batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "new", Namespace: "default", UID: "b", CreationTimestamp: created}})
	stored := &storedLines{archived: []*skeinv1.LogsResponse{line("failed-x", 10, "no such table")}}
	w.Server.Cfg.Pods = stored
	w.Server.Cfg.History = stored
	logs := func(job string) ([]string, error) {
		return readLogs(t, w.Root, &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: "job", Name: job}}, TailLines: -1})
	}
	if got, err := logs("failed"); err != nil || !slices.Equal(got, []string{"no such table"}) {
		t.Fatalf("logs of a failed Job = %q, %v; want the archived line", got, err)
	}
	if since := time.Unix(0, stored.query.GetSinceUnixNano()); since.Sub(created.Time).Abs() > time.Minute {
		t.Errorf("the archive was read since %v, want since the Job's creation at %v", since, created)
	}
	_, err := logs("new")
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

func TestHistoryOfRecreatedNamespace(t *testing.T) {
	w := apitest.New(t)
	created := time.Now().Add(-time.Hour).Truncate(time.Second)
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "ns", CreationTimestamp: metav1.NewTime(created)}})
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit", Namespace: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	tenant := w.Client(w.Server.ClientHandler(), token.GetToken())
	stored := &storedLines{}
	w.Server.Cfg.History = stored

	req := &skeinv1.LogsRequest{Namespace: "shop", Objects: []*skeinv1.ObjectRef{{Kind: "job", Name: "gone"}}, History: true, TailLines: -1}
	_, err = readLogs(t, tenant, req)
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	if got := stored.query.GetCreatedSinceUnix(); got != created.Unix() {
		t.Errorf("the query selects Pods created since %d, want %d", got, created.Unix())
	}
	req.Namespace = "default"
	_, err = readLogs(t, tenant, req)
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)

	for i, e := range []struct {
		name string
		age  time.Duration
	}{{"too-old", 5 * time.Hour}, {"earlier", time.Since(created)}, {"repeated", 2 * time.Minute}, {"repeated", time.Minute}} {
		at := metav1.NewTime(time.Now().Add(-e.age))
		body, err := json.Marshal(&corev1.Event{ObjectMeta: metav1.ObjectMeta{Name: e.name, Namespace: "shop", UID: types.UID(e.name), CreationTimestamp: at}, LastTimestamp: at})
		if err != nil {
			t.Fatal(err)
		}
		stored.archived = append(stored.archived, line("", int64(i), string(body)))
	}
	for client, want := range map[skeinv1connect.ClusterServiceClient][]string{w.Root: {"shop/earlier", "shop/repeated"}, tenant: {"shop/repeated"}} {
		resp, err := client.Get(t.Context(), &skeinv1.GetRequest{Kind: "events", Namespace: "shop", SinceMs: (3 * time.Hour).Milliseconds()})
		var got []string
		for _, row := range resp.GetTable().GetRows() {
			got = append(got, row.GetKey())
		}
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("error %v, Events (-want +got):\n%s", err, diff)
		}
	}
}
