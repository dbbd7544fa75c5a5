package podapi_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/podapi"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A fixture serves the streams of Pods on the fake node n1, at /POD/SUBRESOURCE.
type fixture struct {
	*apitest.World
	url       string
	node      *fakeNode
	resources map[string]*resource.Computed // by subresource, or else by resource
	revoke    context.CancelFunc            // ends all requests, as the loss of a permission does
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{World: apitest.New(t), node: &fakeNode{stopped: make(chan struct{}, 1)}, resources: map[string]*resource.Computed{}}
	f.Backend.Cfg.Pods = f.node
	f.Backend.Cfg.Containers = f.node
	metrics := podapi.NodeMetrics{"/metrics/cadvisor": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "samples")
	})}
	for _, r := range podapi.Resources(f.Backend, metrics) {
		if r.Subresource == "" {
			r.Subresource = r.Resource
		}
		f.resources[r.Subresource] = r.Computed
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		parts := append(strings.SplitN(r.URL.Path, "/", 4), "")
		err := f.resources[parts[2]].Connect(w, r, resource.Request{Namespace: "default", Name: parts[1], Path: parts[3]})
		var status *apierrors.StatusError
		if errors.As(err, &status) {
			http.Error(w, err.Error(), int(status.ErrStatus.Code))
		} else if err != nil {
			t.Errorf("%s: %v", r.URL, err)
		}
	}))
	ctx, revoke := context.WithCancel(t.Context())
	server.Config.BaseContext = func(net.Listener) context.Context { return ctx }
	server.Start()
	t.Cleanup(server.Close)
	f.url = server.URL
	f.revoke = revoke
	f.putPod("web", func(*corev1.Pod) {})
	return f
}

func (f *fixture) putPod(name string, change func(*corev1.Pod)) {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "app"}}},
		Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{
			{Name: "app", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}},
		}},
	}
	pod.UID = types.UID("uid-" + name)
	change(pod)
	f.Put(pod)
}

// open sends a GET request.
func (f *fixture) open(path string) *http.Response {
	f.T.Helper()
	req, err := http.NewRequestWithContext(f.T.Context(), http.MethodGet, f.url+path, http.NoBody)
	if err != nil {
		f.T.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		f.T.Fatal(err)
	}
	return resp
}

// get returns the status code and body of a response.
func (f *fixture) get(path string) string {
	f.T.Helper()
	resp := f.open(path)
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		f.T.Fatal(err)
	}
	return fmt.Sprint(resp.StatusCode, " ", string(body))
}

// A fakeNode runs a few commands, has fixed logs, and listens on port 80.
type fakeNode struct {
	backend.Containers
	stopped chan struct{} // signaled when a call that only waits is canceled
}

func (n *fakeNode) wait(ctx context.Context) error {
	<-ctx.Done()
	n.stopped <- struct{}{}
	return ctx.Err()
}

func (n *fakeNode) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	switch req.Command[0] {
	case "cat":
		_, err := io.Copy(req.Stdout, req.Stdin)
		return 0, err
	case "fail":
		_, err := io.WriteString(req.Stderr, "failed")
		return 3, err
	case "size":
		size := req.Size
		if size == nil {
			size = <-req.Resize
		}
		_, err := fmt.Fprint(req.Stdout, size.GetColumns(), "x", size.GetRows())
		return 0, err
	case "wait":
		_, _ = io.WriteString(req.Stdout, "started")
		return 0, n.wait(ctx)
	}
	return 0, errors.New("unknown command")
}

func (n *fakeNode) PodAttach(_ context.Context, req backend.AttachRequest) (int, error) {
	_, err := io.Copy(req.Stdout, req.Stdin)
	return 1, err
}

// PodDial connects to a server that greets its client and then echoes four bytes.
func (n *fakeNode) PodDial(_ context.Context, _ string, port uint16) (net.Conn, error) {
	if port != 80 {
		return nil, syscall.ECONNREFUSED
	}
	client, server := net.Pipe()
	go func() {
		defer func() { _ = server.Close() }()
		_, _ = io.WriteString(server, "hello ")
		_, _ = io.CopyN(server, server, 4)
	}()
	return client, nil
}

func (n *fakeNode) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	at := func(second int) int64 { return time.Date(2026, 1, 1, 0, 0, second, 0, time.UTC).UnixNano() }
	switch {
	case req.GetPrevious() || req.GetPod() == "new":
		return backend.NotFound{Err: errors.New("no such attempt")}
	case req.GetFollow() && req.GetTailLines() == 0:
		return n.wait(ctx)
	}
	err := send(&skeinv1.LogsResponse{Batch: []*skeinv1.LogsResponse{
		{Notice: "not part of the log"},
		{TimeUnixNano: at(1), Line: []byte("one")},
		{TimeUnixNano: at(2), Line: []byte("tw"), Partial: true},
		{TimeUnixNano: at(2), Line: []byte("o")},
	}})
	if err == nil && req.GetFollow() {
		return n.wait(ctx)
	}
	return err
}

func (n *fakeNode) Usage(context.Context) ([]*skeinv1.ContainerUsage, error) {
	return []*skeinv1.ContainerUsage{
		{PodUid: "uid-web", Container: "app", CpuMilli: 250, MemoryBytes: 3<<20 + 5},
		{PodUid: "uid-db", Container: "app", CpuMilli: 1000, MemoryBytes: 1 << 30},
	}, nil
}
