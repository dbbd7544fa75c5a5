package handover

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

func fallBack(ctx context.Context, m *Move) error { return m.FallBack(ctx, "a check has failed") }

func TestFallbackContinuesAfterEachStep(t *testing.T) {
	interruptEachStep(t, dockerproject.InStarting, nil, fallBack, expectSuccess)
}

func TestFallbackBeforeSkeinRanWritesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.InImporting)
	w.podsRun = false
	m := w.move()
	m.Group[0].SkeinRan = false

	w.check(m.FallBack(t.Context(), "the disk is full"))
	if got := w.read(w.paths["db"]); got != "old\ndocker\n" || w.stored().Reason != "the disk is full" {
		t.Errorf("Docker's volume has %q, and the reason is %q", got, w.stored().Reason)
	}
}

func TestFallbackNeverStartsSkeinOnPartOfTheVolumes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.InImporting)
	w.podsRun = false
	w.setFailure(failAt("Give", syscall.EIO))
	m := w.move()
	m.Group[0].SkeinRan = false

	err := m.FallBack(t.Context(), "a test")
	if !errors.Is(err, syscall.EIO) || w.podsRun {
		t.Errorf("the result is %v, and Pods run: %v", err, w.podsRun)
	}
}

func expectKept(t *testing.T, err error, reason string) {
	t.Helper()
	kept, ok := errors.AsType[FallbackError](err)
	if !ok || !strings.Contains(kept.Message, reason) || !strings.Contains(kept.Hint, "skein down --to-docker -p shop") {
		t.Errorf("the result is %v, want a project that stays in skein because of %q", err, reason)
	}
}

func TestFullDiskDuringAFallbackResumesSkein(t *testing.T) {
	interruptEachStep(t, dockerproject.InStarting, failAt("after read web", syscall.ENOSPC), fallBack, func(w *world, err error) {
		expectKept(w.t, err, "has no room for volume shop/web")
		w.expectOwnedBySkein(dockerproject.InStarting)

		// The next attempt must not use the data that this one has staged.
		w.claims["db"] += "later\n"
		w.accepted["db"] += "later\n"
		w.setFailure(nil)
		expectSuccess(w, fallBack(w.t.Context(), w.move()))
	})
}

func TestFallbackDoesNotStopSkeinForARemovedContainer(t *testing.T) {
	t.Parallel()
	for _, phase := range []dockerproject.Phase{dockerproject.InStarting, dockerproject.FallbackStopping} {
		w := newWorld(t, phase)
		m := w.move()
		m.Group[0].Containers = append(m.Group[0].Containers, dockerproject.Container{ID: "gone", Name: "shop-cache-1", Running: true})

		expectKept(t, fallBack(t.Context(), m), "the container shop-cache-1 no longer exists")
		w.expectInSkein()
	}
}

func TestFallbackDoesNotWriteToAnUnmountedAnonymousVolume(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.InStarting)
	m := w.move()
	m.Group[0].Volumes[0] = dockerproject.Volume{Claim: "db", Name: "old", Path: w.paths["db"], Service: "db", Target: "/data", Anonymous: true, Imported: true}

	expectKept(t, fallBack(t.Context(), m), "no container of db has its anonymous volume /data")
	w.expectInSkein()
}

func TestFallbackLeavesARestoredVolumeToAMoveOut(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.InStarting)
	w.replaced = "queue"

	expectKept(t, fallBack(t.Context(), w.move()), "volume queue of shop is no longer the directory")
	w.expectInSkein()
}

func TestFallbackStartsNoOldImageOnNewerData(t *testing.T) {
	t.Parallel()
	for _, updatedAt := range []string{"", "record " + string(dockerproject.FallbackStopping)} {
		w := newWorld(t, dockerproject.InStarting)
		if updatedAt == "" {
			w.updated = "web"
		}
		w.setFailure(func(step string) error {
			if step == updatedAt {
				w.updated = "web"
			}
			return nil
		})

		err := fallBack(t.Context(), w.move())
		expectKept(t, err, "service web of shop has got another image")
		w.expectInSkein()
		if kept, _ := errors.AsType[FallbackError](err); !kept.NeedsMoveOut {
			t.Error("the error does not lead to a move out")
		}
	}
}

func TestFallbackRestoresAPrunedNetwork(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.InImporting)
	w.host.Node = "n1"
	w.networks = []composenet.Docker{{Name: "shop_default", Node: "n1", Subnet: netip.MustParsePrefix("172.20.0.0/16"), Gateway: netip.MustParseAddr("172.20.0.1")}}
	w.podsRun = false
	w.engine.Edit("shop-db-1", func(c *dockerengine.Container) {
		c.NetworkSettings.Networks = map[string]*network.EndpointSettings{"shop_default": {NetworkID: "pruned", Aliases: []string{"db"}}}
	})

	w.check(w.move().FallBack(t.Context(), "a test"))

	created, err := w.host.Engine.Network(t.Context(), "shop_default")
	if err != nil || dockerengine.DescribeNetwork(created, "n1").Subnet != w.networks[0].Subnet {
		t.Fatalf("the network is %+v, %v", created, err)
	}
	if got := w.engine.Get("shop-db-1").NetworkSettings.Networks["shop_default"]; got.NetworkID != created.ID || len(got.Aliases) != 1 {
		t.Errorf("the container's endpoint is %+v, want one with its alias on the new network", got)
	}
}
