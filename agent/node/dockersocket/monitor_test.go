package dockersocket

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	dockertypes "github.com/moby/moby/api/types/container"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

func (f *fixture) SinceBoot() time.Duration { return time.Hour + time.Since(f.started) }

// Usage reports that the container web of each Pod keeps half a CPU busy.
func (f *fixture) Usage(_ context.Context, pods ...string) ([]container.Usage, error) {
	return []container.Usage{
		{ID: container.ID{Pod: pods[0], Name: "sidecar"}, ChargedBytes: 1},
		{ID: container.ID{Pod: pods[0], Name: "web"}, At: time.Now(), CPU: f.SinceBoot() / 2, MemoryBytes: 30 << 20, ChargedBytes: 100 << 20},
	}, nil
}

// podLogs follows a Pod's lines until their channel is closed.
func (f *fixture) podLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	lines := f.lines[req.GetUid()]
	for req.GetFollow() || len(lines) > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case line, open := <-lines:
			if !open {
				return nil
			}
			if err := send(&skeinv1.LogsResponse{Batch: []*skeinv1.LogsResponse{line}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// startWeb adds a Pod of the service web, on a node with four CPUs and 8 GiB.
func (f *fixture) startWeb(namespace, uid, node string) *corev1.Pod {
	capacity := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi")}
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, UID: "node"}, Status: corev1.NodeStatus{Capacity: capacity}})

	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: uid, UID: types.UID(uid), Labels: map[string]string{release.LabelService: "web", release.LabelProject: namespace},
		},
		Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "web"}}},
	}
	f.lines[uid] = make(chan *skeinv1.LogsResponse, 10)
	f.put(pod)
	return pod
}

func (f *fixture) print(uid, text string, stderr bool) {
	time.Sleep(time.Second)
	f.lines[uid] <- &skeinv1.LogsResponse{TimeUnixNano: time.Now().UnixNano(), Line: []byte(text), Stderr: stderr}
	synctest.Wait()
}

func (f *fixture) grantLogs(granted bool) {
	f.put(&listing.Listing{
		ObjectMeta: metav1.ObjectMeta{Namespace: "proxy", Name: listing.Name, UID: "listing"}, Visible: []string{"proxy", "shop"}, Logs: granted,
	})
}

func (f *fixture) decodeStats(stream *json.Decoder) (stats dockertypes.StatsResponse) {
	f.Helper()
	if err := stream.Decode(&stats); err != nil {
		f.Fatal(err)
	}
	return stats
}

func (f *fixture) statsOnce(query string) dockertypes.StatsResponse {
	f.Helper()
	return f.decodeStats(json.NewDecoder(bytes.NewReader(f.expect("GET", "/containers/shop-web-1/stats?"+query, http.StatusOK, ""))))
}

// cpuPercent is the formula of "docker stats". 100 is one busy CPU.
func cpuPercent(before, after dockertypes.CPUStats) uint64 {
	return 100 * uint64(after.OnlineCPUs) * (after.CPUUsage.TotalUsage - before.CPUUsage.TotalUsage) / (after.SystemUsage - before.SystemUsage)
}

// Beszel polls single samples, and gives up on a call after two seconds.
func TestSingleSampleOfStatistics(t *testing.T) {
	run(t, func(f *fixture) {
		f.startWeb("shop", "web-a", "n1")
		first := f.statsOnce("stream=0&one-shot=1")
		if waited := time.Since(f.started); waited > 0 {
			f.Errorf("one sample took %v", waited)
		}
		if m := first.MemoryStats; m.Usage-m.Stats["inactive_file"] != 30<<20 || m.Limit != 8<<30 {
			f.Errorf("got the memory %+v, want 30 MiB of the node's 8 GiB", m)
		}

		pair := f.statsOnce("stream=false")
		for _, before := range []dockertypes.CPUStats{first.CPUStats, pair.PreCPUStats} {
			if got := cpuPercent(before, pair.CPUStats); got != 50 {
				f.Errorf("got %d%% of a CPU, want 50%%", got)
			}
		}
		f.expect("GET", "/info", http.StatusOK, `"MemTotal":8589934592,"NCPU":4`)
	})
}

// Dozzle opens one stream for each container, and opens it again only after an event.
func TestStreamOfStatisticsOutlivesAPod(t *testing.T) {
	run(t, func(f *fixture) {
		old := f.startWeb("shop", "web-a", "n1")
		res := f.send("GET", "/containers/shop-web-1/stats?stream=1")
		defer res.Body.Close()
		stream := json.NewDecoder(res.Body)
		f.decodeStats(stream)
		if s := f.decodeStats(stream); cpuPercent(s.PreCPUStats, s.CPUStats) != 50 {
			f.Errorf("got %+v, want half a CPU", s)
		}

		row, _ := f.store.Get(object.KeyOf(old))
		f.commit(object.Remove(row, time.Now()))
		if s := f.decodeStats(stream); s.MemoryStats.Usage != 0 {
			f.Errorf("got %+v without a Pod", s)
		}
		f.startWeb("shop", "web-b", "n1")
		if s := f.decodeStats(stream); s.MemoryStats.Usage == 0 {
			f.Errorf("got %+v for the next Pod", s)
		}

		f.list("proxy", []string{"proxy"})
		if stream.More() {
			f.Error("the stream continues for a project that is no longer listed")
		}
	})
}

func TestStreamsLeaveRoomForOtherCalls(t *testing.T) {
	run(t, func(f *fixture) {
		for range maxFollowers {
			defer f.send("GET", "/containers/shop-web-1/stats").Body.Close()
		}
		f.expect("GET", "/containers/shop-web-1/stats", http.StatusTooManyRequests, "streams")
		f.expect("GET", "/containers/json", http.StatusOK, "shop-web-1")
	})
}

func TestLogsNeedTheirGrant(t *testing.T) {
	run(t, func(f *fixture) {
		f.startWeb("shop", "web-a", "n1")
		f.startWeb("bank", "web-b", "n1")
		f.expect("GET", "/containers/shop-web-1/logs?stdout=1", http.StatusForbidden, "skein annotate namespace proxy skein.dev/discovery-logs=allow")

		f.grantLogs(true)
		f.expect("GET", "/containers/bank-web-1/logs?stdout=1", http.StatusNotFound, "No such container")
		f.expect("GET", "/containers/bank-web-1/stats", http.StatusNotFound, "No such container")

		res := f.send("GET", "/containers/shop-web-1/logs?stdout=1&follow=1")
		defer res.Body.Close()
		f.grantLogs(false)
		f.print("web-a", "password", false)
		if rest, _ := io.ReadAll(res.Body); len(rest) > 0 {
			f.Errorf("got %q after the grant was removed", rest)
		}
	})
}

func demultiplex(r io.Reader) string {
	var stdout, stderr bytes.Buffer
	_, err := stdcopy.StdCopy(&stdout, &stderr, r)
	return fmt.Sprintf("%q %q %v", &stdout, &stderr, err)
}

func TestLogOptions(t *testing.T) {
	for query, want := range map[string]string{
		"stdout=1&stderr=1":                         `"one\nthree\n" "two\n" <nil>`,
		"stderr=1&timestamps=1":                     `"" "2000-01-01T00:00:02.000000000Z two\n" <nil>`,
		"stdout=1&stderr=1&since=946684801.5":       `"three\n" "two\n" <nil>`,
		"stdout=1&stderr=1&since=0&until=946684802": `"one\n" "two\n" <nil>`,
		"stdout=1&follow=1&until=946684809":         `"one\nthree\n" "" <nil>`,
	} {
		t.Run(query, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.grantLogs(true)
				f.startWeb("shop", "web-a", "n1")
				f.print("web-a", "one", false)
				f.print("web-a", "two", true)
				f.print("web-a", "three", false)

				body := f.expect("GET", "/containers/shop-web-1/logs?"+query, http.StatusOK, "")
				if got := demultiplex(bytes.NewReader(body)); got != want {
					f.Errorf("got %s, want %s", got, want)
				}
			})
		})
	}
}

func TestFollowedLogContinuesWithTheNextPod(t *testing.T) {
	run(t, func(f *fixture) {
		f.grantLogs(true)
		old := f.startWeb("shop", "web-a", "n1")
		res := f.send("GET", "/containers/shop-web-1/logs?stdout=1&follow=1&tail=100")
		defer res.Body.Close()
		read := make(chan string)
		go func() { read <- demultiplex(res.Body) }()

		f.print("web-a", "old", false)
		f.startWeb("shop", "web-b", "n1")
		old.Status.Phase = corev1.PodSucceeded
		f.put(old)
		close(f.lines["web-a"])
		f.print("web-b", "new", false)

		stopped := shopWeb()
		stopped.Replicas = 0
		f.list("shop", nil, stopped)
		close(f.lines["web-b"])
		if got, want := <-read, `"old\nnew\n" "" <nil>`; got != want {
			f.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestLogRequestsThatFail(t *testing.T) {
	run(t, func(f *fixture) {
		f.grantLogs(true)
		f.startWeb("shop", "web-a", "n2")
		f.expect("GET", "/containers/shop-web-1/logs?stdout=1", http.StatusConflict, "skein logs web -n shop")
		f.expect("GET", "/containers/shop-web-1/logs", http.StatusBadRequest, "stdout")
		f.expect("GET", "/containers/shop-web-1/logs?stdout=1&since=yesterday", http.StatusBadRequest, "Unix seconds")
	})
}
