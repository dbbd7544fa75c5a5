package containertest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func TestDriverConformance(t *testing.T) {
	Suite(t, func(*testing.T) Fixture {
		return Fixture{Driver: New(Script), RootFS: func(container.ID) []container.Mount { return nil }, Program: "/prog"}
	})
}

func TestVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(func(spec container.Spec) Process {
			switch spec.ID.Name {
			case "slow":
				return Process{StartTime: 10 * time.Second, Runs: Forever, TermTime: 20 * time.Second, TermCode: 143}
			default:
				return Process{Runs: time.Hour, Code: 3, OOMKilled: true}
			}
		})
		ctx := t.Context()
		start := time.Now()
		if err := d.Prepare(ctx, container.Sandbox{Pod: "p"}); err != nil {
			t.Fatal(err)
		}
		slow := container.ID{Pod: "p", Name: "slow"}
		hour := container.ID{Pod: "p", Name: "hour"}
		for _, id := range []container.ID{hour, slow} {
			if err := d.Start(ctx, container.Spec{ID: id}); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != 10*time.Second {
			t.Errorf("started after %v, want 10s", took)
		}
		if err := d.Stop(ctx, slow, time.Minute); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != 30*time.Second {
			t.Errorf("stopped after %v, want 30s", took)
		}
		<-d.Changed()
		if took := time.Since(start); took != time.Hour {
			t.Errorf("exited after %v, want 1h", took)
		}
		list, err := d.List(ctx)
		if err != nil || len(list) != 2 || list[0].ExitCode != 3 || !list[0].OOMKilled || list[1].ExitCode != 143 || list[1].Signal != 15 {
			t.Errorf("List = %+v, %v; want an OOM kill with exit code 3, and exit code 143", list, err)
		}
	})
}

func TestExitAndReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(RunForever)
		ctx := t.Context()
		a := container.ID{Pod: "p", Name: "a"}
		b := container.ID{Pod: "p", Name: "b"}
		if err := errors.Join(d.Prepare(ctx, container.Sandbox{Pod: "p"}), d.Start(ctx, container.Spec{ID: a}), d.Start(ctx, container.Spec{ID: b})); err != nil {
			t.Fatal(err)
		}
		if !d.Exit(a, 1) || d.Exit(a, 1) || d.Exit(container.ID{}, 1) {
			t.Error("Exit must succeed once, and only for a running container")
		}
		d.Reboot()
		list, err := d.List(ctx)
		if err != nil || len(list) != 2 || list[0].ExitCode != 1 || list[1].ExitCode != -1 {
			t.Errorf("List = %+v, %v; want exit codes 1 and -1", list, err)
		}
		if d.Starts(a) != 1 {
			t.Errorf("Starts = %d, want 1", d.Starts(a))
		}
	})
}

func TestFailedStartIsNotListed(t *testing.T) {
	want := errors.New("no such file")
	d := New(func(container.Spec) Process { return Process{Err: want} })
	ctx := context.Background()
	id := container.ID{Pod: "p", Name: "a"}
	if err := d.Prepare(ctx, container.Sandbox{Pod: "p"}); err != nil {
		t.Fatal(err)
	}
	if err := d.Start(ctx, container.Spec{ID: id}); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
	if list, err := d.List(ctx); err != nil || len(list) != 0 {
		t.Errorf("List = %v, %v, want none", list, err)
	}
}
