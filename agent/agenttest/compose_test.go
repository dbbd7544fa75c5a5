//go:build kernel

package agenttest

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/cli"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
)

// "skein apply" copies files into a new volume and then applies the manifest that refers to the
// volume. Only a test of both steps shows whether a Compose file can be applied twice.
func TestReapplyComposeWithBindMounts(t *testing.T) {
	t.Parallel()
	socket := startWithRealVolumes(t)
	if code, out := skein(t, "--socket", socket, "wait", "node/n1", "--for", "condition=Ready"); code != 0 {
		t.Fatalf("the node is not ready: %s", out)
	}
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("compose.yaml", `name: shop
services:
  web:
    image: program:v1
    volumes: ["./data:/srv/data", "./conf.txt:/etc/conf.txt:ro"]
`)
	write("data/one.txt", "one")
	write("conf.txt", "a=1")
	apply := func(when string, want ...string) {
		t.Helper()
		code, out := skein(t, "--socket", socket, "apply", "-f", filepath.Join(dir, "compose.yaml"), "--timeout", "30s")
		if code != 0 {
			t.Fatalf("%s: exit code %d:\n%s", when, code, out)
		}
		for _, text := range want {
			if !strings.Contains(out, text) {
				t.Errorf("%s: output does not contain %q:\n%s", when, text, out)
			}
		}
	}
	apply("first", "populated from "+filepath.Join(dir, "data")+": 1 file, ", "deployment/web created")
	apply("again", "project shop unchanged")
	write("data/two.txt", "two")
	apply("with another file in the directory", "deployment/web unchanged", "updated from "+filepath.Join(dir, "data")+": 1 file")
}

// A database migration must not run again just because a newer build applies the Compose file, or
// because the mounted files have a different owner. testdata/compose contains the output of "skein
// convert" for this Compose file from released builds.
func TestComposeJobIsNotRerunAfterUpgrade(t *testing.T) {
	t.Parallel()
	socket := startWithRealVolumes(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600), os.Chown(path, 1000, 1000)); err != nil {
			t.Fatal(err)
		}
	}
	write("secret.txt", "s")
	write("conf/a", "one")
	project := `name: shop
services:
  migrate:
    image: program:v1
    entrypoint: finish
    restart: "no"
    volumes: ["./secret.txt:/etc/secret.txt:ro", "./conf:/etc/conf:ro"]
`
	run := func(args ...string) string {
		t.Helper()
		code, out := skein(t, append([]string{"--socket", socket}, args...)...)
		if code != 0 {
			t.Fatalf("%v: exit code %d:\n%s", args, code, out)
		}
		return out
	}
	created := regexp.MustCompile(`job/migrate-\w+ created`)
	for build, job := range map[string]string{"8f31def": "job/migrate-b6f162ee", "3398c65": "job/migrate-1b0290ad"} {
		write("compose.yaml", project)
		run("apply", "-f", filepath.Join("testdata", "compose", build+".yaml"), "--timeout", "30s")
		run("wait", job, "-n", "shop", "--for", "condition=Complete", "--timeout", "30s")
		if _, out := skein(t, "--socket", socket, "diff", "-f", file); strings.Contains(out, "job/") {
			t.Errorf("Job created by build %s: this build shows a diff, want none:\n%s", build, out)
		}
		for range 2 {
			out := run("apply", "-f", file, "--timeout", "30s")
			unchanged := strings.Contains(out, job+" unchanged") || strings.Contains(out, "project shop unchanged")
			if !unchanged || created.MatchString(out) {
				t.Errorf("Job created by build %s: want it unchanged when this build applies the file, got:\n%s", build, out)
			}
		}
		write("compose.yaml", project+"    environment: {STEP: two}\n")
		if out := run("apply", "-f", file, "--timeout", "30s"); strings.Contains(out, job+" unchanged") || !created.MatchString(out) {
			t.Errorf("Job created by build %s: want a new Job after the environment changed, got:\n%s", build, out)
		}
		run("delete", "namespace", "shop", "--timeout", "30s")
	}
}

// startWithRealVolumes runs one agent in real time, with real volumes and a real Unix socket.
// Everything else is simulated. It returns the path of the socket.
func startWithRealVolumes(t *testing.T) string {
	t.Helper()
	if os.Getuid() != 0 {
		t.Fatal("volumes need root")
	}
	c := emptyCluster(t, 1)
	m := c.add(1, t.TempDir())
	proc := &process{machine: m, done: make(chan struct{})}
	host := m.agentHost(proc)
	listening := make(chan struct{})
	host.Network = localNetwork{Network: host.Network, listening: listening}
	host.Driver = func(agent.Config) (agent.Driver, error) { return plainDriver{m.driver}, nil }
	var store *volume.Store
	host.Volumes = func(cfg agent.Config) (_ agent.VolumeStore, err error) {
		store, err = volume.Open(volume.Config{
			StateDir: filepath.Join(m.dir, "volumes"), RunDir: filepath.Join(m.dir, "mounts"), KeepDir: filepath.Join(cfg.DataDir, agent.VolumesDir),
		})
		return store, err
	}
	cfg := agent.Config{
		DataDir: m.dir, RunDir: filepath.Join(m.dir, "run"), ShimDir: filepath.Join(m.dir, "keeper"),
		Socket: filepath.Join(t.TempDir(), "s"), Listen: m.addr, Advertise: m.addr, Name: m.Name,
		Init: true, Version: "test", Logger: slog.New(c.trace.handler(m.Name)), Announcement: c.recordJoinToken, Host: host,
	}
	ctx, cancel := context.WithCancel(context.Background())
	a, err := agent.New(ctx, cfg)
	if err != nil {
		cancel()
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- a.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		pods, err := store.Pods()
		if err != nil {
			t.Error(err)
		}
		for _, pod := range pods {
			if err := store.Remove(pod); err != nil {
				t.Error(err)
			}
		}
		if err := store.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(c.trace.String())
		}
	})
	<-c.tokenReady
	<-listening // the cluster can be created before the socket
	return cfg.Socket
}

// plainDriver is the fake runtime without the simulation's checks.
type plainDriver struct{ *containertest.Driver }

func (plainDriver) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// CopyOut reports a missing file with the real driver's error type. The API server passes that
// error on to the client, and "skein apply" relies on it to recognize a new file.
func (d plainDriver) CopyOut(ctx context.Context, id container.ID, src string, w io.Writer) ([]string, error) {
	notices, err := d.Driver.CopyOut(ctx, id, src, w)
	if err != nil && !errors.Is(err, container.ErrNotFound) {
		err = &runc.CopyError{Text: err.Error()}
	}
	return notices, err
}

// localNetwork is the simulated network with a real Unix socket.
type localNetwork struct {
	agent.Network
	listening chan struct{} // closed when ListenLocal returns
}

func (n localNetwork) ListenLocal(ctx context.Context, path string) (net.Listener, error) {
	defer close(n.listening)
	return new(net.ListenConfig).Listen(ctx, "unix", path)
}

// skein runs the CLI and returns its exit code and combined output.
func skein(t *testing.T, args ...string) (int, string) {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	in, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = in.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	code := cli.Run(ctx, args, cli.Console{In: in, Out: out, Err: out})
	text, err := os.ReadFile(out.Name())
	if err != nil {
		t.Fatal(err)
	}
	return code, string(text)
}
