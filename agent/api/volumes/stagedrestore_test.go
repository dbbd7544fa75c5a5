package volumes_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A stagedWorld has started a restore of the claims "first" and "last", which both have old data.
type stagedWorld struct {
	*restoreWorld
	client  skeinv1connect.StagedRestoreServiceClient
	call    skeinv1connect.StagedRestoreServiceRunRestoreClientStream
	targets []*skeinv1.StageTarget
}

var (
	stagedClaims = []string{"first", "last"}
	oldData      = map[string]string{"first": "old", "last": "old"}
)

func newStagedWorld(t *testing.T) *stagedWorld {
	w := &stagedWorld{restoreWorld: newRestoreWorld(t)}
	w.setReady(corev1.ConditionTrue)

	start := &skeinv1.RunRestoreStart{Replace: true}
	for _, claim := range stagedClaims {
		_, err := w.server.RestoreClaims(t.Context(), &skeinv1.RestoreVolumeStart{Claim: claim}, strings.NewReader("old"))
		w.check(err)
		start.Groups = append(start.Groups, &skeinv1.RestoreGroup{Namespace: "default", Claims: []string{claim}, Node: "n1"})
	}

	var err error
	w.client = skeinv1connect.NewStagedRestoreServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	w.call, err = w.client.RunRestore(t.Context())
	w.check(err)
	t.Cleanup(func() { _ = w.call.CloseSend() })

	placed, err := w.request(&skeinv1.RunRestoreRequest{Start: start})
	w.check(err)
	w.targets = placed.GetTargets()
	return w
}

func (w *stagedWorld) check(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

func (w *stagedWorld) setReady(status corev1.ConditionStatus) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status}}
	w.Put(node)
}

func (w *stagedWorld) request(req *skeinv1.RunRestoreRequest) (*skeinv1.RunRestoreResponse, error) {
	_ = w.call.Send(req) // the response carries the error
	return w.call.Receive()
}

func stageGroup(ctx context.Context, client skeinv1connect.StagedRestoreServiceClient, start *skeinv1.StageGroupStart, data string) (*skeinv1.StagedGroup, error) {
	stream, err := client.StageGroup(ctx)
	if err != nil {
		return nil, err
	}
	_ = stream.Send(&skeinv1.StageGroupRequest{Start: start, Chunk: []byte(data)}) // the response carries the error
	return stream.CloseAndReceive()
}

func (w *stagedWorld) stage(group int, data string) (*skeinv1.StagedGroup, error) {
	return stageGroup(w.T.Context(), w.client, &skeinv1.StageGroupStart{Target: w.targets[group], Claim: stagedClaims[group]}, data)
}

// stageAll returns the second request of the call.
func (w *stagedWorld) stageAll() *skeinv1.RunRestoreRequest {
	req := &skeinv1.RunRestoreRequest{}
	for i, claim := range stagedClaims {
		staged, err := w.stage(i, "new "+claim)
		w.check(err)
		req.Staged = append(req.Staged, staged)
	}
	return req
}

func (w *stagedWorld) newVolumes() (ids []string) {
	for _, target := range w.targets {
		ids = slices.AppendSeq(ids, maps.Values(target.GetVolumes()))
	}
	return ids
}

// checkUndone checks that the claims have their old data, and that the new volumes are being deleted.
func (w *stagedWorld) checkUndone() {
	w.T.Helper()
	if diff := cmp.Diff(oldData, w.claims()); diff != "" {
		w.T.Errorf("claims (-want +got):\n%s", diff)
	}
	for _, id := range w.newVolumes() {
		if _, released := storage.KeptUntil(w.volume(id)); !released {
			w.T.Errorf("volume %s is not being deleted", id)
		}
	}
}

func TestStagedRestoreChangesAllClaimsInOneTransaction(t *testing.T) {
	w := newStagedWorld(t)
	before := w.Consensus.Store().Index()

	staged := w.stageAll()
	w.Server.DiscardAbandoned(t.Context(), "n1", w.newVolumes()) // the node reports them
	_, err := w.request(staged)
	w.check(err)
	if n := w.Consensus.Store().Index() - before; n != 0 {
		t.Errorf("%d transactions before the binding, want none", n)
	}

	bound, err := w.request(&skeinv1.RunRestoreRequest{Bind: true})
	w.check(err)
	if n := w.Consensus.Store().Index() - before; n != 1 {
		t.Errorf("%d transactions, want 1", n)
	}
	if diff := cmp.Diff(map[string]string{"first": "new first", "last": "new last"}, w.claims()); diff != "" {
		t.Errorf("claims (-want +got):\n%s", diff)
	}
	for _, restored := range bound.GetRestored() {
		if w.content[restored.GetReplaced()] != "old" {
			t.Errorf("response %v does not name the replaced volume", restored)
		}
	}
}

func TestStagedRestoreWithDamagedLastGroupChangesNoClaim(t *testing.T) {
	w := newStagedWorld(t)
	_, err := w.stage(0, "new")
	w.check(err)
	if _, err := w.stage(1, "damaged"); err == nil {
		t.Fatal("a damaged archive was staged")
	}

	w.check(w.call.CloseSend())
	if _, err := w.call.Receive(); err == nil || errors.Is(err, io.EOF) {
		t.Fatalf("the call ended with %v, want an error", err)
	}
	w.checkUndone()
}

func TestStagedRestoreIsRefusedBeforeAnyChange(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*stagedWorld, *skeinv1.RunRestoreRequest)
		want   string
	}{
		"a group is missing": {func(_ *stagedWorld, req *skeinv1.RunRestoreRequest) { req.Staged = req.Staged[:1] }, "result of each group"},
		"a claim is missing": {func(_ *stagedWorld, req *skeinv1.RunRestoreRequest) { req.Staged[1].Volumes = nil }, "archive lacks it"},
		"the node is lost":   {func(w *stagedWorld, _ *skeinv1.RunRestoreRequest) { w.setReady(corev1.ConditionUnknown) }, "not ready"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newStagedWorld(t)
			req := w.stageAll()
			tt.change(w, req)

			if _, err := w.request(req); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("got %v, want an error with %q", err, tt.want)
			}
			w.checkUndone()
		})
	}
}

func TestStagedRestoreBindsNothingIfAnotherLeaderDiscardedTheLastVolume(t *testing.T) {
	w := newStagedWorld(t)
	_, err := w.request(w.stageAll())
	w.check(err)
	volumes.New(w.Backend).DiscardAbandoned(t.Context(), "n1", w.newVolumes()[1:])

	if _, err := w.request(&skeinv1.RunRestoreRequest{Bind: true}); err == nil || !strings.Contains(err.Error(), "change of leader") {
		t.Fatalf("got %v, want a refusal", err)
	}
	w.checkUndone()
}

func TestStagedRestoreDeletesPodOfTwoGroupsOnce(t *testing.T) {
	w := newStagedWorld(t)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db-0", UID: "p"}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindStatefulSet, Name: "db", Controller: new(true)}}
	pod.Spec.NodeName = "n2"
	for _, name := range stagedClaims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	w.Put(pod)
	w.Put(lostNode("n2"))

	_, err := w.request(w.stageAll())
	w.check(err)
	bound, err := w.request(&skeinv1.RunRestoreRequest{Bind: true})
	w.check(err)
	if !hasNotice(bound.GetRestored()[1].GetFilled().GetNotices(), "skein node rm n2") || w.claims()["last"] != "new last" {
		t.Errorf("got %v and the claims %v, want the new data and a notice about the Pod", bound, w.claims())
	}
}

func TestStageGroupDoesNotWriteExistingVolumes(t *testing.T) {
	w := newStagedWorld(t)
	for _, id := range []string{w.Backend.VolumeOf("default", "last").Name, "../other"} {
		w.targets[0].Volumes["first"] = id
		if _, err := w.stage(0, "new"); connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("staging %s: got %v, want InvalidArgument", id, err)
		}
	}
	if diff := cmp.Diff(oldData, w.claims()); diff != "" {
		t.Errorf("claims (-want +got):\n%s", diff)
	}
}

func TestStagedRestoreRequiresAdminRole(t *testing.T) {
	w := newStagedWorld(t)
	editor, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: backend.RoleEdit.String()})
	w.check(err)
	client := skeinv1connect.NewStagedRestoreServiceClient(w.Dial(w.Server.ClientHandler(), editor.GetToken()))

	_, err = stageGroup(t.Context(), client, &skeinv1.StageGroupStart{Target: w.targets[0], Claim: "first"}, "new")
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("StageGroup() = %v, want PermissionDenied", err)
	}

	call, err := client.RunRestore(t.Context())
	w.check(err)
	_ = call.Send(&skeinv1.RunRestoreRequest{}) // the response carries the error
	if err := apitest.ErrorOf(call.Receive()); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("RunRestore() = %v, want PermissionDenied", err)
	}
}
