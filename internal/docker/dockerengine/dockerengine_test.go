package dockerengine_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/project/composenet"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSocket(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]string{"": "/default", "unix:///run/user/1000/docker.sock": "/run/user/1000/docker.sock", "ssh://nas": "", "unix://": ""} {
		got, err := dockerengine.Socket(func(string) string { return host }, "/default")
		if got != want || errors.Is(err, dockerengine.ErrRemote) != (want == "") {
			t.Errorf("DOCKER_HOST=%s: got %q, %v; want %q", host, got, err, want)
		}
	}
}

func TestUnreachableEngines(t *testing.T) {
	t.Parallel()
	forbidden := func(context.Context) (net.Conn, error) { return nil, fs.ErrPermission }
	tests := map[string]struct {
		client *dockerengine.Client
		want   error
	}{
		"no socket":      {dockerengine.New(""), dockerengine.ErrNotRunning},
		"missing socket": {dockerengine.New(filepath.Join(t.TempDir(), "docker.sock")), dockerengine.ErrNotRunning},
		"not root":       {dockerengine.NewWithDialer("docker.sock", forbidden), dockerengine.ErrPermission},
	}
	for name, tt := range tests {
		if _, err := tt.client.Info(t.Context()); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}

func TestRunningNeedsALiveProcess(t *testing.T) {
	t.Parallel()
	socket := enginetest.New(t).Listen()
	if !dockerengine.Running(socket) {
		t.Error("a running engine is not found")
	}

	pidFile := filepath.Join(filepath.Dir(socket), "docker.pid")
	check(t, os.WriteFile(pidFile, []byte("2147483647"), 0o600))
	if dockerengine.Running(socket) {
		t.Error("a stale PID file counts as a running engine")
	}

	check(t, os.Remove(pidFile))
	if dockerengine.Running(socket) {
		t.Error("a listening socket alone counts as a running engine")
	}
}

func TestPolicyIsSetDespiteACrash(t *testing.T) {
	t.Parallel()
	engine := enginetest.New(t)
	db := engine.Add(enginetest.Compose("shop", "db"))
	client := dockerengine.New(engine.Listen())

	var hasFailed atomic.Bool
	engine.Intercept(func(call string) error {
		if call == "update shop-db-1 no" && !hasFailed.Swap(true) {
			return errors.New("cannot update a deleted process")
		}
		return nil
	})
	check(t, client.SetRestartPolicy(t.Context(), db, dockerengine.RestartPolicy{}))

	got, err := client.Container(t.Context(), db)
	check(t, err)
	if !hasFailed.Load() || !got.HostConfig.RestartPolicy.IsNone() {
		t.Errorf("failed once: %v, policy: %v; want true and no", hasFailed.Load(), got.HostConfig.RestartPolicy)
	}
}

func TestContainersOfAProject(t *testing.T) {
	t.Parallel()
	engine := enginetest.New(t)
	web := enginetest.Compose("shop", "web")
	web.State.Pid = 41
	engine.Add(web)
	db := engine.Add(enginetest.Compose("shop", "db"))
	engine.Add(enginetest.Compose("blog", "web"))
	client := dockerengine.New(engine.Listen())
	ctx := t.Context()

	check(t, client.SetRestartPolicy(ctx, db, dockerengine.RestartPolicy{}))
	check(t, client.Kill(ctx, db, "KILL"))
	check(t, client.Kill(ctx, db, "KILL"))

	list, err := client.ProjectContainers(ctx, "shop")
	check(t, err)
	var got []string
	for _, c := range list {
		got = append(got, c.Name+" "+string(c.State.Status)+" "+string(c.HostConfig.RestartPolicy.Name))
	}
	if diff := cmp.Diff([]string{"shop-db-1 exited no", "shop-web-1 running always"}, got); diff != "" {
		t.Error(diff)
	}

	pids, err := client.Top(ctx, "shop-web-1")
	if err != nil || !cmp.Equal(pids, []int{41}) {
		t.Errorf("Top = %v, %v", pids, err)
	}
	if _, err := client.Container(ctx, "other"); !dockerengine.IsNotFound(err) {
		t.Errorf("got %v for a missing container", err)
	}
}

func TestContainersSkipsOneThatIsRemovedMeanwhile(t *testing.T) {
	t.Parallel()
	engine := enginetest.New(t)
	engine.Add(enginetest.Compose("shop", "task"))
	engine.Add(enginetest.Compose("shop", "web"))
	engine.Intercept(func(call string) error {
		if call == "inspect shop-task-1" {
			engine.Remove("shop-task-1")
		}
		return nil
	})

	list, err := engine.Client().Containers(t.Context())
	if err != nil || len(list) != 1 {
		t.Errorf("got %d containers, %v", len(list), err)
	}
}

func TestStopTimeouts(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]time.Duration{dockerengine.OwnTimeout: 10 * time.Second, 1500 * time.Millisecond: 2 * time.Second, -1: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			engine := enginetest.New(t)
			id := engine.Add(enginetest.Compose("shop", "db"))
			engine.OnSignal(func(*dockerengine.Container, string) bool { return false })
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()

			start := time.Now()
			err := engine.Client().Stop(ctx, id, timeout)
			if got := time.Since(start); got != want || (err != nil) != (want == time.Hour) {
				t.Errorf("a stop with timeout %v took %v, want %v: %v", timeout, got, want, err)
			}
		})
	}
}

func TestEventsEndWithAnError(t *testing.T) {
	t.Parallel()
	engine := enginetest.New(t)
	since := time.Now()
	engine.Add(enginetest.Compose("shop", "db"))

	var got []string
	for event, err := range engine.Client().Events(t.Context(), since, "start") {
		if err != nil {
			got = append(got, "error")
			continue
		}
		got = append(got, string(event.Action)+" "+event.Actor.Attributes[dockerengine.LabelProject])
		engine.Close()
	}
	if diff := cmp.Diff([]string{"start shop", "error"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestImagesRoundTrip(t *testing.T) {
	t.Parallel()
	var archive bytes.Buffer
	manifest := `[{"Config": "config.json", "RepoTags": ["example.test/shop/web:1"]}]`
	w := tar.NewWriter(&archive)
	check(t, w.WriteHeader(&tar.Header{Name: "manifest.json", Size: int64(len(manifest))}))
	_, err := io.WriteString(w, manifest)
	check(t, errors.Join(err, w.Close()))
	client := enginetest.New(t).Client()
	ctx := t.Context()

	if err := client.Load(ctx, strings.NewReader("no archive")); err == nil {
		t.Error("an error in a response with status 200 was lost")
	}
	check(t, client.Load(ctx, bytes.NewReader(archive.Bytes())))
	check(t, client.Tag(ctx, "example.test/shop/web:1", "web"))

	image, err := client.Image(ctx, "web")
	check(t, err)
	if diff := cmp.Diff([]string{"example.test/shop/web:1", "web:latest"}, image.RepoTags); diff != "" {
		t.Error(diff)
	}

	saved, err := client.Save(ctx, image.ID)
	check(t, err)
	content, err := io.ReadAll(saved)
	check(t, errors.Join(err, saved.Close()))
	if !bytes.Equal(content, archive.Bytes()) {
		t.Error("the saved archive differs")
	}
}

func TestVolumesAndNetworks(t *testing.T) {
	t.Parallel()
	client := enginetest.New(t).Client()
	ctx := t.Context()

	if _, err := client.Volume(ctx, "shop_data"); !dockerengine.IsNotFound(err) {
		t.Errorf("got %v for a missing volume", err)
	}
	created, err := client.CreateVolume(ctx, dockerengine.Volume{Name: "shop_data", Labels: map[string]string{dockerengine.LabelVolume: "data"}})
	check(t, err)
	volumes, err := client.Volumes(ctx)
	check(t, err)
	if created.Labels[dockerengine.LabelVolume] != "data" || !cmp.Equal(volumes, []dockerengine.Volume{created}) {
		t.Errorf("created %+v, listed %+v", created, volumes)
	}

	_, err = client.EnsureNetwork(ctx, composenet.Docker{Name: "web"})
	check(t, err)
	networks, err := client.Networks(ctx)
	if err != nil || len(networks) != 1 || networks[0].Name != "web" {
		t.Errorf("Networks = %+v, %v", networks, err)
	}
}

func TestNetworkIsCreatedAgainFromItsRecord(t *testing.T) {
	t.Parallel()
	engine := enginetest.New(t)
	client := engine.Client()
	defer client.Close()
	want := composenet.Docker{
		Name: "web", Node: "n1", Internal: true, HostIP: netip.MustParseAddr("127.0.0.1"),
		Subnet: netip.MustParsePrefix("172.30.0.0/24"), Gateway: netip.MustParseAddr("172.30.0.254"), IPRange: netip.MustParsePrefix("172.30.0.128/25"),
		IPv6Subnet: netip.MustParsePrefix("fd4d:6169:6c63::/64"),
		Options:    map[string]string{"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}, Labels: map[string]string{dockerengine.LabelNetwork: "web"},
	}

	for _, wantCreated := range []bool{true, false} {
		if created, err := client.EnsureNetwork(t.Context(), want); err != nil || created != wantCreated {
			t.Fatalf("EnsureNetwork = %v, %v; want %v", created, err, wantCreated)
		}
	}
	found, err := client.Network(t.Context(), "web")
	check(t, err)
	if got := dockerengine.DescribeNetwork(found, "n1"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
