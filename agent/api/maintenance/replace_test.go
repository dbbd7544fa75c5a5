package maintenance_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/maintenance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// reportingHost returns a fixed report. Its other methods panic.
type reportingHost struct {
	maintenance.Host
	report *skeinv1.HostReport
}

func (h reportingHost) Inspect(context.Context, *skeinv1.InspectHostRequest) (*skeinv1.HostReport, error) {
	return h.report, nil
}

// withOldProcess gives n1 an old mirror process, and returns its report.
func withOldProcess(w *apitest.World) *skeinv1.HostReport {
	report := &skeinv1.HostReport{Node: "n1", Format: compat.Format, OldMirrorProcess: "v0.4.0"}
	w.Server.Maintenance.Host = reportingHost{report: report}
	return report
}

func TestReplacementPlan(t *testing.T) {
	w, c := newWorld(t)
	withOldProcess(w)
	for name, mirrored := range map[string]bool{"db": true, "job": true, "done": true, "web": false} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		pod.Spec.NodeName = "n1"
		switch name {
		case "job":
			pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		case "done":
			pod.Status.Phase = corev1.PodSucceeded
		}
		if err := core.SetPodVolumes(pod, core.PodVolumes{"data": {ID: "v1", Mirrored: mirrored}}); err != nil {
			t.Fatal(err)
		}
		w.Put(pod)
	}

	resp, err := c.ReplaceMirrorProcesses(t.Context(), &skeinv1.ReplaceMirrorProcessesRequest{Id: "a", DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	nodes := resp.GetOperation().GetNodes()
	if len(nodes) != 1 || nodes[0].GetFromVersion() != "v0.4.0" || !slices.Equal(nodes[0].GetPods(), []string{"default/db", "default/job"}) {
		t.Errorf("got nodes %v, want n1 with the Pods db and job", nodes)
	}
	if warnings := resp.GetWarnings(); len(warnings) != 1 || !strings.Contains(warnings[0], "pod default/job has the restart policy Never") {
		t.Errorf("got warnings %q, want one about job", warnings)
	}
	if stored, _ := c.GetOperation(t.Context(), &skeinv1.GetOperationRequest{}); stored.GetOperation() != nil {
		t.Errorf("a dry run has stored %v", stored)
	}
}

func TestReplacementWaitsUntilTheProcessIsKnown(t *testing.T) {
	w, c := newWorld(t)
	withOldProcess(w).MirrorProcessUnknown = true

	_, err := c.ReplaceMirrorProcesses(t.Context(), &skeinv1.ReplaceMirrorProcessesRequest{Id: "a"})
	if connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(fmt.Sprint(err), "is connecting") {
		t.Errorf("got %v, want an error that clients retry", err)
	}
}

func TestReplacementIsExclusiveAndCanBeAborted(t *testing.T) {
	w, c := newWorld(t)
	withOldProcess(w)
	ctx := t.Context()
	if _, err := c.ReplaceMirrorProcesses(ctx, &skeinv1.ReplaceMirrorProcessesRequest{Id: "a"}); err != nil {
		t.Fatal(err)
	}

	_, err := c.StartReboot(ctx, &skeinv1.StartRebootRequest{Id: "b"})
	if !strings.Contains(fmt.Sprint(err), "a replacement of mirror processes is in progress") {
		t.Errorf("StartReboot = %v, want a refusal", err)
	}
	if _, err := c.AbortReboot(ctx, &skeinv1.AbortOperationRequest{}); err == nil {
		t.Error("AbortReboot has aborted a replacement")
	}
	if resp, err := c.AbortUpgrade(ctx, &skeinv1.AbortOperationRequest{}); resp.GetOperation().GetPhase() != string(cluster.PhaseAborting) {
		t.Errorf("AbortUpgrade = %v, %v", resp, err)
	}
}

func TestNothingToReplace(t *testing.T) {
	w, c := newWorld(t)
	withOldProcess(w).OldMirrorProcess = ""
	req := &skeinv1.ReplaceMirrorProcessesRequest{Id: "b"}
	if resp, err := c.ReplaceMirrorProcesses(t.Context(), req); err != nil || resp.GetOperation() != nil {
		t.Errorf("got %v, %v; want no operation", resp, err)
	}

	w.Put(&cluster.Operation{
		ObjectMeta: metav1.ObjectMeta{Name: cluster.OperationName, UID: "op"},
		Spec:       cluster.OperationSpec{ID: "a", Type: cluster.OperationReplacement},
		Status:     cluster.OperationStatus{Phase: cluster.PhaseStopped},
	})
	if resp, err := c.ReplaceMirrorProcesses(t.Context(), req); err != nil || !resp.GetOperation().GetActive() {
		t.Errorf("got %v, %v; want an operation that supersedes the one that has stopped", resp, err)
	}
}

func TestReplacementWaitsForMirroredVolumes(t *testing.T) {
	w, _ := newWorld(t)
	for name, tt := range map[string]struct {
		change func(*storage.VolumeState, *storage.MirrorCopy)
		want   string
	}{
		"in sync":    {func(*storage.VolumeState, *storage.MirrorCopy) {}, ""},
		"no mirror":  {func(s *storage.VolumeState, _ *storage.MirrorCopy) { s.Mirror.Members = s.Mirror.Members[:1] }, ""},
		"directory":  {func(s *storage.VolumeState, _ *storage.MirrorCopy) { s.Mirror = nil }, ""},
		"stale":      {func(s *storage.VolumeState, _ *storage.MirrorCopy) { s.Mirror.Members[1].InSync = false }, "on node n2 is not in sync"},
		"not served": {func(_ *storage.VolumeState, primary *storage.MirrorCopy) { primary.Epoch = 0 }, "is not available on node n1"},
		"moving":     {func(s *storage.VolumeState, _ *storage.MirrorCopy) { s.Move = &storage.VolumeMove{To: "n2"} }, "is being moved"},
		"reverting":  {func(s *storage.VolumeState, _ *storage.MirrorCopy) { s.Mirror.Revert = &storage.Revert{} }, "is being reverted"},
	} {
		record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n1"}, mirrorstate.Member{Image: "b", Node: "n2"})
		recorded := &storage.VolumeState{Mirror: &storage.MirrorState{Record: record}}
		primary := storage.MirrorCopy{Image: "a", Status: mirrorstate.Status{Epoch: 1}}
		tt.change(recorded, &primary)
		w.Backend.Cfg.MirrorReports = func(node, _ string) (storage.MirrorCopy, bool) { return primary, node == "n1" }

		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
		storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: recorded.Mirror != nil})
		storage.BindClaim(claim, v)
		recorded.Name = v.Name
		recorded.UID = "s"
		recorded.VolumeUID = v.UID
		for _, obj := range []object.Object{v, claim, recorded} {
			w.Put(obj)
		}

		o, err := w.Server.Maintenance.Observe(t.Context(), &cluster.Operation{Spec: cluster.OperationSpec{Type: cluster.OperationReplacement}})
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(o.Volumes, tt.want) || (o.Volumes == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", name, o.Volumes, tt.want)
		}
	}
}
