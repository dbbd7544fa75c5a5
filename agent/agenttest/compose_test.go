//go:build kernel

package agenttest

import (
	"context"
	"errors"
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
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/volume"
)

// What "skein apply" copies makes the volume before the manifest names it, so only both together
// show whether a file can be applied again.
func TestAComposeFileWithFilesBesideItIsAppliedAgain(t *testing.T) {
	t.Parallel()
	socket := realVolumes(t)
	if code, out := skein(t, "--socket", socket, "wait", "node/n1", "--for", "condition=Ready"); code != 0 {
		t.Fatalf("the node is not ready: %s", out)
	}
	folder := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(folder, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // as people make them
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil { //nolint:gosec // as people make them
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
		code, out := skein(t, "--socket", socket, "apply", "-f", filepath.Join(folder, "compose.yaml"), "--timeout", "30s")
		if code != 0 {
			t.Fatalf("%s: exit code %d:\n%s", when, code, out)
		}
		for _, text := range want {
			if !strings.Contains(out, text) {
				t.Errorf("%s: it does not say %q:\n%s", when, text, out)
			}
		}
	}
	apply("first", "has the files of "+filepath.Join(folder, "data")+": 1 file, ", "deployment/web created")
	apply("again", "deployment/web unchanged")
	write("data/two.txt", "two")
	apply("with another file in the folder", "deployment/web unchanged", "changed")
}

// A migration of a database must not run again because a later build applies the file, or somebody
// to whom the mounted files belong. What "skein convert" made of this file in released builds is in
// testdata/compose.
func TestAServiceThatHasRunOnceDoesNotRunAgainAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	socket := realVolumes(t)
	folder := t.TempDir()
	file := filepath.Join(folder, "compose.yaml")
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(folder, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600), os.Chown(path, 1000, 1000)); err != nil { //nolint:gosec // as people make them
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
	made := regexp.MustCompile(`job/migrate-\w+ created`)
	for build, job := range map[string]string{"8f31def": "job/migrate-b6f162ee", "3398c65": "job/migrate-1b0290ad"} {
		write("compose.yaml", project)
		run("apply", "-f", filepath.Join("testdata", "compose", build+".yaml"), "--timeout", "30s")
		run("wait", job, "-n", "shop", "--for", "condition=Complete", "--timeout", "30s")
		if _, out := skein(t, "--socket", socket, "diff", "-f", file); strings.Contains(out, "job/") {
			t.Errorf("made by %s, and different for this build:\n%s", build, out)
		}
		for range 2 {
			if out := run("apply", "-f", file, "--timeout", "30s"); !strings.Contains(out, job+" unchanged") || made.MatchString(out) {
				t.Errorf("made by %s, then applied by this build:\n%s", build, out)
			}
		}
		write("compose.yaml", project+"    environment: {STEP: two}\n")
		if out := run("apply", "-f", file, "--timeout", "30s"); strings.Contains(out, job+" unchanged") || !made.MatchString(out) {
			t.Errorf("made by %s, then changed:\n%s", build, out)
		}
		run("delete", "namespace", "shop", "--timeout", "30s")
	}
}

// realVolumes runs one agent in real time, whose volumes and socket are those of this machine. All
// else is a model. It returns the path of the socket.
func realVolumes(t *testing.T) string {
	t.Helper()
	if os.Getuid() != 0 {
		t.Fatal("volumes need root")
	}
	c := emptyCluster(t, 1)
	m := c.add(1, t.TempDir())
	l := &life{machine: m, ended: make(chan struct{})}
	host := m.world(l)
	host.Network = localNetwork{host.Network}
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
		Init: true, Version: "test", Logger: slog.New(c.trace.handler(m.Name)), Announcement: c.announced, Host: host,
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
	<-c.told
	return cfg.Socket
}

// plainDriver checks nothing of what it is asked for.
type plainDriver struct{ *containertest.Driver }

func (plainDriver) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// localNetwork is a model, but for the socket of root.
type localNetwork struct{ agent.Network }

func (localNetwork) ListenLocal(ctx context.Context, path string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "unix", path)
}

// skein runs a command line, and returns its exit code and all that it prints.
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
