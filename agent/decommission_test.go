//go:build kernel

package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// idleDriver is a driver whose Run method only waits for its context.
type idleDriver struct{ *containertest.Driver }

func (idleDriver) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestRemovedNodeStopsPodsAndExits(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "removed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	driver := containertest.New(containertest.RunForever)
	id := container.ID{Pod: "u1", Name: "c"}
	if err := errors.Join(
		driver.Prepare(t.Context(), container.Sandbox{Pod: "u1"}),
		driver.Start(t.Context(), container.Spec{ID: id, Sandbox: container.Sandbox{Pod: "u1"}}),
	); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second start has nothing to clean up and must behave the same
		err := Run(t.Context(), Config{
			Name: "n1", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
			Host: Host{Driver: func(Config) (Driver, error) { return idleDriver{driver}, nil }},
		})
		var removed *RemovedError
		if !errors.As(err, &removed) || removed.Node != "n1" {
			t.Errorf("Run() = %v, want a RemovedError for n1", err)
		}
	}
	list, err := driver.List(t.Context())
	if err != nil || len(list) > 0 {
		t.Errorf("got containers %v, error %v; want none", list, err)
	}
	sandboxes, err := driver.Sandboxes(t.Context())
	if err != nil || len(sandboxes) > 0 {
		t.Errorf("got sandboxes %v, error %v; want none", sandboxes, err)
	}
}
