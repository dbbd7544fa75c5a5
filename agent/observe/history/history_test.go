package history

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/history/archive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

var testPod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
	Name: "sync-29000000-x", Namespace: "shop", UID: "u1", Labels: map[string]string{"app": "sync"}, CreationTimestamp: metav1.Unix(100, 0),
	OwnerReferences: []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: "Job", Name: "sync-29000000", Controller: new(true)}},
}}

func testConfig(t *testing.T) Config {
	t.Helper()
	return Config{
		Name: "n2", Dir: filepath.Join(t.TempDir(), "history"), Shim: shim.Dir(t.TempDir()), Retention: time.Hour, Share: 0.5,
		Now: time.Now, Logger: slog.New(slog.DiscardHandler), Alive: func() []string { return []string{"n3", "n1", "n2"} },
	}
}

func start(t *testing.T, cfg Config) *History {
	t.Helper()
	h := New(cfg)
	t.Cleanup(h.collector.stop)
	return h
}

// writeOutput appends to the log of an attempt as the shim does.
func writeOutput(t *testing.T, cfg Config, attempt int, text string) container.ID {
	t.Helper()
	id := container.ID{Pod: "u1", Name: "main", Attempt: attempt}
	var data []byte
	for chunk := range slices.Chunk([]byte(text), shim.MaxFrame) {
		header := make([]byte, shim.HeaderLen)
		shim.Header{Stream: shim.Stdout, Len: len(chunk), Time: time.Now().UnixNano()}.Put(header)
		data = append(append(data, header...), chunk...)
	}
	path := filepath.Join(cfg.Shim.LogDir(id.String()), shim.CurrentLog)
	old, _ := os.ReadFile(path)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, append(old, data...), 0o600)); err != nil {
		t.Fatal(err)
	}
	return id
}

func read(t *testing.T, h *History, req *skeinv1.ReadHistoryRequest) string {
	t.Helper()
	var out strings.Builder
	if err := h.Read(t.Context(), req, func(l *skeinv1.LogsResponse) error {
		out.Write(l.GetLine())
		if !l.GetPartial() {
			out.WriteByte('\n')
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func byName() *skeinv1.ReadHistoryRequest {
	return &skeinv1.ReadHistoryRequest{Namespace: "shop", Pods: []string{testPod.Name}}
}

func TestOutputIsArchivedUnchanged(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	h := start(t, cfg)
	first := "\x1b[31mred\x1b[0m\n<script>\n\n\xff\x00\n"
	second := strings.Repeat("x", 1<<20+5)
	ids := []container.ID{writeOutput(t, cfg, 0, first), writeOutput(t, cfg, 1, second)}
	if err := os.WriteFile(filepath.Join(cfg.Shim.LogDir(ids[1].String()), shim.ClosedFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h.Track(testPod, ids[1], ids[0])
	h.Finish(ids[0])
	h.Finish(ids[1])
	if got := read(t, h, byName()); got != first+second+"\n" {
		t.Errorf("got %d bytes that start with %.40q, want %d", len(got), got, len(first+second)+1)
	}
	if n := len(h.collector.outputs) + len(h.collector.byLog); n > 0 {
		t.Errorf("%d entries remain after the containers were removed", n)
	}
}

func TestRestartedAgentResumes(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	h := start(t, cfg)
	id := writeOutput(t, cfg, 0, "a\na\n")
	h.Track(testPod, id)
	h.Finish(id)
	writeOutput(t, cfg, 0, "b\n")
	h = start(t, cfg)
	h.Finish(id) // the Pod was deleted in the meantime
	if got := read(t, h, byName()); got != "a\na\nb\n" {
		t.Errorf("got %q, want each line once", got)
	}
}

func TestSelection(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	h := start(t, cfg)
	id := writeOutput(t, cfg, 0, "a\n")
	h.Track(testPod, id)
	h.Finish(id)
	for _, c := range []struct {
		req  *skeinv1.ReadHistoryRequest
		want string
	}{
		{&skeinv1.ReadHistoryRequest{Owners: []string{"Job/sync-29000000"}}, "a\n"},
		{&skeinv1.ReadHistoryRequest{Owners: []string{"CronJob/sync"}}, "a\n"},
		{&skeinv1.ReadHistoryRequest{Owners: []string{"Deployment/sync"}}, ""},
		{&skeinv1.ReadHistoryRequest{LabelSelectors: []string{"app=sync"}, CreatedSinceUnix: 100}, "a\n"},
		{&skeinv1.ReadHistoryRequest{LabelSelectors: []string{"app=sync"}, CreatedSinceUnix: 101}, ""},
		{&skeinv1.ReadHistoryRequest{LabelSelectors: []string{"app=sync"}, Container: "other"}, ""},
		{&skeinv1.ReadHistoryRequest{LabelSelectors: []string{"app=sync"}, Namespace: "blog"}, ""},
	} {
		if got := read(t, h, c.req); got != c.want {
			t.Errorf("%v: got %q, want %q", c.req, got, c.want)
		}
	}
}

func TestPodsBelongToTheirDeployment(t *testing.T) {
	t.Parallel()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Labels:          map[string]string{object.LabelTemplateHash: "abc"},
		OwnerReferences: []metav1.OwnerReference{object.ControllerRef(&object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-abc"}})},
	}}
	if diff := cmp.Diff([]string{"Deployment/web", "Revision/web-abc"}, podSource("n1", pod, "main").GetOwners()); diff != "" {
		t.Errorf("owners (-want +got):\n%s", diff)
	}
}

func TestNeighborKeepsLinesThatTheDiskRefuses(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	neighbor := start(t, testConfig(t))
	if err := os.WriteFile(cfg.Dir, nil, 0o600); err != nil { // no segment can be created
		t.Fatal(err)
	}
	h := start(t, cfg)
	id := writeOutput(t, cfg, 0, "a\n")
	h.Track(testPod, id)
	h.Finish(id)
	if err := neighbor.AppendReplicas(t.Context(), "n2", h.replicator.take()); err != nil {
		t.Fatal(err)
	}
	if got := read(t, neighbor, byName()); got != "a\n" {
		t.Errorf("the neighbor has %q, want the line", got)
	}
}

func TestReplicatorSkipsHungNeighborAndPrefersQuietStreams(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	synctest.Test(t, func(t *testing.T) {
		var calls []string
		sent := 0
		cfg.Send = func(ctx context.Context, node string, req *skeinv1.AppendHistoryRequest) error {
			calls = append(calls, node+" "+req.GetBlocks()[0].GetSource().GetPodUid())
			if node == "n3" {
				<-ctx.Done()
				return ctx.Err()
			}
			for _, b := range req.GetBlocks() {
				sent += len(b.GetData())
			}
			return nil
		}
		r := newReplicator(cfg, cfg.Logger)
		big := make(archive.Block, archive.BlockSize)
		for i := range 1000 {
			r.enqueue(&skeinv1.HistorySource{PodUid: "noisy"}, big)
			if i == 500 {
				r.enqueue(&skeinv1.HistorySource{PodUid: "quiet"}, big[:100])
			}
		}
		go r.run(t.Context())
		time.Sleep(sendTimeout)
		synctest.Wait()
		if diff := cmp.Diff([]string{"n3 quiet", "n1 quiet", "n1 noisy"}, slices.Compact(calls)); diff != "" {
			t.Errorf("calls (-want +got):\n%s", diff)
		}
		if sent > maxQueued {
			t.Errorf("%d bytes were queued, want at most %d", sent, maxQueued)
		}
	})
}

func TestPodWithHugeMetadataIsArchivedAndReplicated(t *testing.T) {
	t.Parallel()
	pod := testPod.DeepCopy()
	pod.OwnerReferences[0].Name = strings.Repeat("x", 100<<10)
	for i := range 10000 {
		pod.Labels["label"+strconv.Itoa(i)] = strings.Repeat("v", 63)
	}
	cfg := testConfig(t)
	neighbor := start(t, testConfig(t))
	h := start(t, cfg)
	id := writeOutput(t, cfg, 0, "a\n")
	h.Track(pod, id)
	h.Finish(id)
	batch := h.replicator.take()
	if err := neighbor.AppendReplicas(t.Context(), "n2", batch); err != nil {
		t.Fatal(err)
	}
	if got := read(t, h, byName()) + read(t, neighbor, byName()); got != "a\na\n" {
		t.Errorf("got %q, want the line from both nodes", got)
	}

	for range 1000 {
		h.replicator.enqueue(batch[0].GetSource(), batch[0].GetData())
	}
	if size := proto.Size(&skeinv1.AppendHistoryRequest{Blocks: h.replicator.take()}); size > 2*maxBatch {
		t.Errorf("a request has %d bytes, want about %d", size, maxBatch)
	}
	batch[0].Source.Namespace = strings.Repeat("x", 100<<10)
	if err := neighbor.AppendReplicas(t.Context(), "n2", batch); !errors.Is(err, archive.ErrInvalid) {
		t.Errorf("a replica with a huge name: got %v, want %v", err, archive.ErrInvalid)
	}
}

func TestRefusedBatchDoesNotBlockLaterOnes(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	synctest.Test(t, func(t *testing.T) {
		var stored []string
		cfg.Send = func(_ context.Context, _ string, req *skeinv1.AppendHistoryRequest) error {
			pod := req.GetBlocks()[0].GetSource().GetPodUid()
			if pod == "refused" {
				return archive.ErrInvalid
			}
			stored = append(stored, pod)
			return nil
		}
		r := newReplicator(cfg, cfg.Logger)
		go r.run(t.Context())
		for _, pod := range []string{"refused", "later"} {
			r.enqueue(&skeinv1.HistorySource{PodUid: pod}, archive.NewBlock(0))
			synctest.Wait()
		}
		time.Sleep(retryPeriod + retryDelay)
		synctest.Wait()
		if diff := cmp.Diff([]string{"later"}, stored); diff != "" {
			t.Errorf("stored batches (-want +got):\n%s", diff)
		}
	})
}
