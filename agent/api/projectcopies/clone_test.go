package projectcopies_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A cloneWorld is a world whose volumes are mirrored, and whose node can copy their blocks.
type cloneWorld struct {
	*world

	calls       int
	unsupported bool
	afterReport func(*skeinv1.CloneVolumesResponse) error // may be nil
}

func newCloneWorld(t *testing.T) *cloneWorld {
	w := &cloneWorld{world: newWorld(t)}
	w.Backend.Cfg.CloneVolumes = w.cloneVolumes

	node := get[corev1.Node](w.world, key(object.KindNode, "", "n1")).DeepCopy()
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	w.Put(node)
	for _, c := range copiedClaims {
		w.setSource(c.GetFrom(), storage.Ownership{Generation: 1, Mirrored: true, Thin: true})
	}

	if _, err := w.client.SetProjectCopy(t.Context(), &skeinv1.SetProjectCopyRequest{Project: "pr", Source: "shop", Claims: copiedClaims}); err != nil {
		t.Fatal(err)
	}
	for _, c := range copiedClaims {
		w.MustApply(strings.Replace(claim("pr", c.GetClaim()), "spec: {", "spec: {storageClassName: mirrored, ", 1))
	}
	return w
}

func (w *cloneWorld) setSource(claim string, ownership storage.Ownership) {
	v := w.Backend.VolumeOf("shop", claim).DeepCopy()
	storage.SetOwnership(v, ownership)
	w.Put(v)
}

func (w *cloneWorld) cloneVolumes(
	ctx context.Context, volumes []*skeinv1.VolumeClone, report func(context.Context, *skeinv1.CloneVolumesResponse) error,
) (*skeinv1.CloneResult, error) {
	w.calls++
	if w.unsupported {
		return &skeinv1.CloneResult{Unsupported: true}, nil
	}

	for _, msg := range []*skeinv1.CloneVolumesResponse{{Stage: string(storage.CutPaused)}, {Stage: "cut"}, {DoneBytes: 1, TotalBytes: 3}} {
		err := report(ctx, msg)
		if err == nil && w.afterReport != nil {
			err = w.afterReport(msg)
		}
		if err != nil {
			return nil, err
		}
	}

	result := &skeinv1.CloneResult{}
	for _, v := range volumes {
		w.node.write(v.GetVolume(), w.node.read(v.GetSource()))
		result.Volumes = append(result.Volumes, &skeinv1.ClonedVolume{DeviceBytes: gib, UsedBytes: 1})
	}
	return result, nil
}

func (w *cloneWorld) expectFilled() {
	w.T.Helper()

	if diff := cmp.Diff(map[string]string{"db": tables, "wal": log, "files": uploads}, w.data("pr")); diff != "" {
		w.T.Errorf("the preview's data (-want +got):\n%s", diff)
	}
	if record := w.record(); len(record.Pending)+len(record.Unfilled) > 0 {
		w.T.Errorf("%v are pending, and %v unfilled", record.Pending, record.Unfilled)
	}
}

func TestBlocksOfAllGroupsAreCopiedTogether(t *testing.T) {
	w := newCloneWorld(t)
	var progress *skeinv1.GetFillProgressResponse
	w.afterReport = func(*skeinv1.CloneVolumesResponse) (err error) {
		progress, err = w.client.GetFillProgress(t.Context(), &skeinv1.GetFillProgressRequest{Project: "pr", Source: "shop"})
		return err
	}

	w.mustFill()
	w.expectFilled()
	if w.calls != 1 || w.node.cuts != 0 {
		t.Errorf("got %d snapshots and %d archives, want only one snapshot", w.calls, w.node.cuts)
	}
	if progress.GetDoneBytes() != 1 || progress.GetTotalBytes() != 3 {
		t.Errorf("got the progress %v, want 1 of 3 bytes", progress)
	}

	state := w.Backend.VolumeState(w.Backend.VolumeOf("pr", "db"))
	if state.AwaitsMirror || !state.Mirror.Formatted || !state.Mirror.Thin || state.Mirror.PrimaryNode() != "n1" {
		t.Errorf("got %+v, want a formatted thin volume on n1", state.Mirror)
	}
}

func TestFilesAreCopiedIfBlocksCannotBe(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		prepare      func(*cloneWorld)
		wantArchives int
		wantReason   string
	}{
		"refused":   {func(w *cloneWorld) { w.unsupported = true }, 2, "the node cannot copy the blocks"},
		"directory": {func(w *cloneWorld) { w.setSource("wal", storage.Ownership{Generation: 1}) }, 1, "claim wal has no mirrored volume"},
		"smaller claim": {func(w *cloneWorld) {
			w.setSource("uploads", storage.Ownership{Generation: 1, Mirrored: true, Thin: true, DeviceSize: 2 * gib})
		}, 1, "smaller limit"},
		"cordoned node": {func(w *cloneWorld) {
			node := get[corev1.Node](w.world, key(object.KindNode, "", "n1")).DeepCopy()
			node.Spec.Unschedulable = true
			w.Put(node)
		}, 2, "cordoned"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCloneWorld(t)
			tc.prepare(w)
			var logged strings.Builder
			w.Backend.Log = slog.New(slog.NewTextHandler(&logged, nil))

			// Unlike FillProjectCopy, this does not wait for the conversions.
			if _, err := volumes.New(w.Backend).CopyClaims(t.Context(), w.record(), copiedClaims, &volumes.CopyProgress{}); err != nil {
				t.Fatal(err)
			}
			w.expectFilled()
			if w.node.cuts != tc.wantArchives {
				t.Errorf("got %d archives, want %d", w.node.cuts, tc.wantArchives)
			}
			if !strings.Contains(logged.String(), tc.wantReason) {
				t.Errorf("got the log %q, want the reason %q", &logged, tc.wantReason)
			}
		})
	}
}

func TestOnlyAnExpiredPauseIsRetried(t *testing.T) {
	w := newCloneWorld(t)
	w.afterReport = func(msg *skeinv1.CloneVolumesResponse) error {
		switch {
		case w.calls == 1:
			return errors.New("the pause has expired")
		case w.calls == 2 && msg.GetDoneBytes() > 0:
			return errors.New("the snapshot was dropped")
		}
		return nil
	}

	if err := w.fill(); err == nil || !strings.Contains(err.Error(), "node n1: the snapshot was dropped") {
		t.Fatalf("got %v, want the error of the second attempt", err)
	}
	if data := w.data("pr"); len(data) > 0 {
		t.Errorf("the failed copy has bound %v", data)
	}

	w.advance(0)
	w.advance(2 * time.Minute)
	w.mustFill()
	w.expectFilled()
}

func TestDeletingAPreviewStopsItsCopy(t *testing.T) {
	w := newCloneWorld(t)
	w.Backend.Cfg.CloneVolumes = func(
		ctx context.Context, _ []*skeinv1.VolumeClone, _ func(context.Context, *skeinv1.CloneVolumesResponse) error,
	) (*skeinv1.CloneResult, error) {
		namespace := w.namespace("pr").DeepCopy()
		namespace.DeletionTimestamp = new(metav1.Now())
		w.Put(namespace)

		<-ctx.Done()
		return nil, ctx.Err()
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	_, err := w.client.FillProjectCopy(ctx, &skeinv1.FillProjectCopyRequest{Project: "pr", Source: "shop", Claims: copiedClaims})
	if err == nil || !strings.Contains(err.Error(), "project pr was deleted during the copy") {
		t.Errorf("got %v, want an error about the deletion", err)
	}
}
