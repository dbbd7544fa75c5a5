package webhook_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/leader/autoscale"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// An admin writes to a cluster that has the objects of newAdmin.
type admin struct {
	*fixture
	rpc.ClusterServiceClient
	ctx      context.Context
	conn     *connect.Client
	kube     *apitest.KubeClient
	token    string // ID of another token
	snapshot []byte // has the ConfigMap "saved"
	dry      bool
}

const (
	dialKind = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: %[1]ss.example.test}, spec: {
  group: example.test, scope: Namespaced, names: {plural: %[1]ss, kind: %s}, versions: [
  {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {level: {type: integer}}}}}]}}`
	boundPod = `{apiVersion: v1, kind: Pod, metadata: {name: new}, spec: {nodeName: n2, containers: [{name: c, image: i}]}}`
	// raisedMinimum makes the autoscaler add replicas, without any metrics.
	raisedMinimum = `{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: scaled}, spec: {
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: scaled}, minReplicas: 3, maxReplicas: 5}}`
	// fullQuota is used up by the objects of newAdmin.
	fullQuota = `{apiVersion: v1, kind: ResourceQuota, metadata: {name: full}, spec: {hard: {pods: 1, configmaps: 1, count/dials.example.test: 1}}}`
)

func newAdmin(t *testing.T) *admin {
	t.Helper()
	f := newFixture(t)
	f.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	f.Put(peer.NewNode("n2", "f2", netip.MustParseAddrPort("192.0.2.2:7373"), "node2", time.Now()))
	f.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "old", UID: "old", Labels: map[string]string{podsecurity.LabelEnforce: "baseline"}}})
	f.MustApply(strings.Join([]string{
		configMap("saved"), deployment("web"), fmt.Sprintf(dialKind, "dial", "Dial"), `{apiVersion: example.test/v1, kind: Dial, metadata: {name: a}, level: 1}`,
		`{apiVersion: v1, kind: Secret, metadata: {name: unused, labels: {set: a}}}`,
		`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`,
	}, "\n---\n"))
	a := &admin{fixture: f, ctx: t.Context(), snapshot: f.SaveSnapshot()}
	f.kube.Do("DELETE", core+"configmaps/saved", "").Want(200)
	f.MustApply(strings.Join([]string{configMap("a"), deployment("scaled"), raisedMinimum}, "\n---\n"))
	f.RunPod("running")
	var tokens [2]*skeinv1.CreateTokenResponse
	for i := range tokens {
		var err error
		if tokens[i], err = f.Root.CreateToken(a.ctx, &skeinv1.CreateTokenRequest{Role: "admin", Description: "anna"}); err != nil {
			t.Fatal(err)
		}
	}
	a.conn = f.Dial(f.Server.ClientHandler(), tokens[0].GetToken())
	a.kube = f.Kube(tokens[0].GetToken())
	a.token = tokens[1].GetId()
	a.ClusterServiceClient = rpc.NewClusterServiceClient(a.conn)
	return a
}

func (a *admin) apply(req *skeinv1.ApplyRequest, manifest string) error {
	req.Manifest = []byte(manifest)
	req.DryRun = a.dry
	return apitest.ErrorOf(a.ClusterServiceClient.Apply(a.ctx, req))
}

func (a *admin) patch(kind, name, patch string) error {
	req := &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}, MergePatch: []byte(patch)}
	if a.dry {
		req = &skeinv1.PatchRequest{DryRun: req}
	}
	return apitest.ErrorOf(a.Patch(a.ctx, req))
}

func (a *admin) do(method, path, body string) error {
	if a.dry {
		path += "?dryRun=All"
	}
	if r := a.kube.Do(method, path, body); r.Code >= 300 {
		return errors.New(r.Body)
	}
	return nil
}

// drain returns once the drain has finished, or has been refused.
func (a *admin) drain(client rpc.ClusterServiceClient, req *skeinv1.DrainRequest) error {
	stream, err := client.Drain(a.ctx, req)
	for err == nil {
		_, err = stream.Receive()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// soleWriter adapts the fake consensus for a controller that has no competing writers.
type soleWriter struct{ *apitest.Consensus }

func (soleWriter) Reserve(ctx context.Context, _ []state.Key) (context.Context, func()) {
	return ctx, func() {}
}

// autoscale runs the leader's autoscaler once, with the webhooks that the agent gives to controllers.
func (a *admin) autoscale() error {
	term := controller.NewTerm(controller.Config{
		Consensus: soleWriter{a.Consensus}, Now: time.Now, Admitter: a.Backend.Webhooks,
	}, slog.New(slog.DiscardHandler))
	defer term.Close()
	before := a.Replicas("scaled")
	result := autoscale.New(term, nil, nil).Controller().Reconcile(a.ctx, controller.Everything) // a delay, also on success
	if after := a.Replicas("scaled"); before != 1 || after != 3 {
		return fmt.Errorf("scaled from %d to %d replicas, want from 1 to 3: %w", before, after, result)
	}
	return nil
}

// These are the rules, as they are spelled in the table.
const (
	refusal  = "refusal"  // a validating webhook can refuse the request
	mutation = "mutation" // a mutating webhook changes the stored object
	quota    = "quota"
	manager  = "manager" // the stored object names the writer in its managedFields
	dryRun   = "dry-run"
	audited  = "audit"
)

// A way is one way to write. Its rules are all that hold. Any other rule does not apply to the
// request, or is an exemption that the webhook reference lists.
type way struct {
	name      string
	procedure string // empty for the Kubernetes API and for controllers
	object    string // KIND/NAME of the object that it writes
	rules     string
	write     func(*admin) error
}

var ways = []way{
	{"apply", "Apply", "ConfigMap/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{}, configMap("new"))
	}},
	{"apply a Pod with a node", "Apply", "Pod/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{}, boundPod)
	}},
	{"apply a custom object", "Apply", "dials.example.test/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{}, `{apiVersion: example.test/v1, kind: Dial, metadata: {name: new}, level: 1}`)
	}},
	{"apply a definition", "Apply", "CustomResourceDefinition/knobs.example.test", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{}, fmt.Sprintf(dialKind, "knob", "Knob"))
	}},
	{"apply --prune", "Apply", "Secret/unused", "refusal dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{PruneSelector: "set=a"}, configMap("a"))
	}},
	{"apply --allow", "Apply", "Namespace/default", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.apply(&skeinv1.ApplyRequest{Allow: true}, strings.Replace(pod("new"), "spec: {", "spec: {hostPID: true, ", 1))
	}},
	{"scale", "Patch", "Deployment/web", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.patch("deployment", "web", `{"spec": {"replicas": 3}}`)
	}},
	{"cordon", "Patch", "Node/n2", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.patch("node", "n2", `{"spec": {"unschedulable": true}}`)
	}},
	{"patch a custom object", "Patch", "dials.example.test/a", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.patch("dials", "a", `{"level": 2}`)
	}},
	{"rollout pause", "ChangeRollout", "Deployment/web", "refusal mutation manager dry-run audit", func(a *admin) error {
		req := &skeinv1.ChangeRolloutRequest{Object: &skeinv1.ObjectRef{Kind: "deployment", Name: "web"}, Change: skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE}
		if a.dry {
			req = &skeinv1.ChangeRolloutRequest{DryRun: req}
		}
		return apitest.ErrorOf(rpc.NewRolloutServiceClient(a.conn).ChangeRollout(a.ctx, req))
	}},
	{"delete", "Delete", "ConfigMap/a", "refusal audit", func(a *admin) error {
		return apitest.ErrorOf(a.Delete(a.ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "configmap", Name: "a"}}}))
	}},
	{"volume rm", "RemoveVolumes", "PersistentVolumeClaim/data", "refusal audit", func(a *admin) error {
		return apitest.ErrorOf(rpc.NewStorageServiceClient(a.conn).RemoveVolumes(a.ctx, &skeinv1.RemoveVolumesRequest{Claims: []string{"data"}}))
	}},
	{"node drain", "Drain", "Node/n2", "refusal mutation manager audit", func(a *admin) error {
		return a.drain(a.ClusterServiceClient, &skeinv1.DrainRequest{Node: "n2"})
	}},
	{"node rm", "RemoveNode", "Node/n2", "refusal audit", func(a *admin) error {
		return apitest.ErrorOf(a.RemoveNode(a.ctx, &skeinv1.RemoveNodeRequest{Node: "n2", Force: true}))
	}},
	{"auth activate", "ActivateBindings", "Namespace/old", "refusal mutation audit", func(a *admin) error {
		return apitest.ErrorOf(a.ActivateBindings(a.ctx, &skeinv1.ActivateBindingsRequest{All: true}))
	}},
	{"snapshot restore", "RestoreSnapshot", "ConfigMap/saved", "quota manager dry-run audit", func(a *admin) error {
		a.Root = a.ClusterServiceClient
		return apitest.ErrorOf(a.World.RestoreSnapshot(a.snapshot, &skeinv1.RestoreSnapshotRequest{DryRun: a.dry}))
	}},
	{"token create", "CreateToken", "Token/", "audit", func(a *admin) error {
		return apitest.ErrorOf(a.CreateToken(a.ctx, &skeinv1.CreateTokenRequest{}))
	}},
	{"token revoke", "RevokeToken", "Token/", "audit", func(a *admin) error {
		return apitest.ErrorOf(a.RevokeToken(a.ctx, &skeinv1.RevokeTokenRequest{Id: a.token}))
	}},
	{"notify add", "AddNotificationTarget", "NotificationTarget/ops", "audit", func(a *admin) error {
		req := &skeinv1.AddNotificationTargetRequest{Name: "ops", Type: "slack", Url: a.server.URL}
		return apitest.ErrorOf(rpc.NewNotificationServiceClient(a.conn).AddNotificationTarget(a.ctx, req))
	}},
	{"notify silence", "SilenceNotifications", "NotificationSilence/", "audit", func(a *admin) error {
		return apitest.ErrorOf(rpc.NewNotificationServiceClient(a.conn).SilenceNotifications(a.ctx, &skeinv1.SilenceNotificationsRequest{Seconds: 60}))
	}},

	{"POST", "", "ConfigMap/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.do("POST", core+"configmaps", configMap("new"))
	}},
	{"POST a Pod with a node", "", "Pod/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.do("POST", core+"pods", boundPod)
	}},
	{"POST a custom object", "", "dials.example.test/new", "refusal mutation quota manager dry-run audit", func(a *admin) error {
		return a.do("POST", "/apis/example.test/v1/namespaces/default/dials", `{apiVersion: example.test/v1, kind: Dial, metadata: {name: new}, level: 1}`)
	}},
	{"PATCH", "", "Deployment/web", "refusal mutation manager dry-run audit", func(a *admin) error {
		return a.do("PATCH", deployments+"/web", `{"spec": {"replicas": 3}}`)
	}},
	{"DELETE", "", "ConfigMap/a", "refusal dry-run audit", func(a *admin) error { return a.do("DELETE", core+"configmaps/a", "") }},

	// The leader's controllers commit their own transactions, so no rule holds for the new replica
	// count. Webhooks and quotas apply to the Pods that follow from it.
	{"autoscaler", "", "Deployment/scaled", "", (*admin).autoscale},
}

func (w way) key() (key state.Key, plural string) {
	key.Kind, key.Name, _ = strings.Cut(w.object, "/")
	kind, _ := object.KindNamed(key.Kind)
	if kind.Namespaced || object.IsCustom(key.Kind) {
		key.Namespace = "default"
	}
	plural, _, _ = strings.Cut(kind.Plural, ".")
	return key, plural
}

// stored returns the metadata of the object that w writes. It is empty if the object does not exist.
func (a *admin) stored(w way) metav1.Object {
	key, _ := w.key()
	if row, ok := a.Consensus.Store().Get(key); ok {
		if meta, err := object.Meta(row); err == nil {
			return meta
		}
	}
	return &metav1.ObjectMeta{}
}

// refused reports whether a write fails with the given text. It fails the test if the write fails
// otherwise, changes something although it fails, or succeeds without changing anything.
func (a *admin) refused(w way, text string) bool {
	a.T.Helper()
	before := a.Consensus.Store().Index()
	err := w.write(a)
	if changed := a.Consensus.Store().Index() != before; changed != (err == nil && !a.dry) || err != nil && !strings.Contains(err.Error(), text) {
		a.T.Errorf("got error %v, and changed = %v", err, changed)
	}
	return err != nil
}

// noError is a text that no error contains.
const noError = "\x00"

// holds reports for each rule whether it holds for a way to write.
var holds = map[string]func(*admin, way) bool{
	refusal: func(a *admin, w way) bool {
		_, plural := w.key()
		a.register("Validating", "no", plural, "", deny)
		return a.refused(w, "not today")
	},
	mutation: func(a *admin, w way) bool {
		_, plural := w.key()
		a.register("Mutating", "mark", plural, "", func(r *admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
			if r.Operation == admissionv1.Delete {
				return allow(r)
			}
			return patch(`[{"op": "add", "path": "/metadata/finalizers", "value": ["example.test/seen"]}]`)(r)
		})
		return !a.refused(w, noError) && slices.Contains(a.stored(w).GetFinalizers(), "example.test/seen")
	},
	quota: func(a *admin, w way) bool {
		a.MustApply(fullQuota)
		return a.refused(w, `quota`)
	},
	manager: func(a *admin, w way) bool {
		before := a.stored(w).GetManagedFields()
		return !a.refused(w, noError) && slices.ContainsFunc(a.stored(w).GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
			return !slices.ContainsFunc(before, func(old metav1.ManagedFieldsEntry) bool { return old.Manager == e.Manager })
		})
	},
	dryRun: func(a *admin, w way) bool {
		before := a.Consensus.Store().Index()
		a.dry = true
		return w.write(a) == nil && a.Consensus.Store().Index() == before
	},
	audited: func(a *admin, w way) bool {
		root := a.Root
		refused := a.refused(w, noError)
		log, err := root.AuditLog(a.ctx, &skeinv1.AuditLogRequest{User: "anna"})
		return !refused && err == nil && len(log.GetEntries()) > 0
	},
}

func TestRulesHoldForEveryWayToWrite(t *testing.T) {
	t.Parallel()
	for _, w := range ways {
		for rule, check := range holds {
			t.Run(w.name+"/"+rule, func(t *testing.T) {
				if got, want := check(newAdmin(t), w), slices.Contains(strings.Fields(w.rules), rule); got != want {
					t.Errorf("the rule holds = %v, want %v", got, want)
				}
			})
		}
	}
}

// withoutRow lists the procedures that need no row in ways, by reason.
var withoutRow = map[string]string{
	"they store nothing": `Version ReviewAccess ExplainFields ListCustomKinds Get Watch Describe Explain Await RolloutStatus RolloutHistory Top
		UsageHistory Status Doctor PredictFailover CheckSurvival ListRouters CheckSites RouterLogs Logs ListVolumes SaveVolume VerifyBackup GetBackupProgress GetRestoreProgress ListBackups ListImages ListTokens
		AuditLog SaveSnapshot ReadSnapshot ListSnapshotFiles UploadFiles CheckFiles ExportCluster ExportClusterBlocks SurveyHostPaths ExportImage GetBackupSecret ListBackupSchedules
		ListNotifications ListZones TestNotificationTarget RemoveRemains ListHosts GetOperation GetFillProgress UploadPackage ListReleases AwaitUndo WatchRelease
		PlanPathMove ListUnknownVolumes ListShownWarnings GetProjectNetwork ListForeignClients ExplainVisitor
		PrepareBackupDestination LocateBackupDirectory`,
	"it is for administrators, and returns a claim that was admitted before": "AdoptVolume",
	"TestWebhooksGuardStreams covers them":                                   "Exec CopyIn CopyOut Attach PortForward",
	"TestWebhooksAdmitEphemeralContainers covers it":                         "Debug",
	"TestWebhooksGuardUndo covers it":                                        "UndoRelease",
	"TestWebhooksGuardRelease covers it":                                     "SubmitRelease",
	"they concern only the journal of a move": `LocateDockerEngine ListDockerProjects PutDockerProjects DeleteDockerProject HoldDockerMove
		TakeDockerBaseline JudgeDockerMove DescribeVolumeDirectories`,
	"it binds and deletes claims, like the rows for restores and volume rm": "TransferDockerVolumes",
	"it submits a release":                           "InstallUpdate",
	"it creates a Namespace, like the row for apply": "SetProjectCopy",
	"they write internal kinds, like the rows for tokens": `PullImage PushImage ImportImage RemoveImage PruneImages ExpireImages InspectImage PutBackupSchedule
		DeleteBackupSchedule ResumeBackupSchedule RecordClusterBackup ForgetClusterBackup ResumeNotificationTarget RemoveNotificationTarget RunBackup
		ReplaceMirrorProcesses RecordRelease RecordShownWarnings CancelRelease
		StartUpgrade AbortUpgrade StartReboot AbortReboot SetRebootWindow AddZone UpdateZone TestZone TakeOverZone ReplaceRecords RemoveZone`,
	"they concern only the data of mirrored volumes": `TakeVolumeSnapshot ListVolumeSnapshots DeleteVolumeSnapshot KeepVolumeSnapshot SkipResyncSnapshot PreviewVolumeRevert
		RevertVolume`,
	"they are restores, like the row for snapshots": "RestoreCluster RestoreVolume RunRestore StageGroup RestorePaths FillProjectCopy WriteFiles",
	"the leader's controllers carry them out":       "ConvertVolume CopyVolume MoveVolume FailoverVolume Rebalance MovePaths",
}

func TestEveryWritingProcedureHasARow(t *testing.T) {
	t.Parallel()
	var known []string
	for _, names := range withoutRow {
		known = append(known, strings.Fields(names)...)
	}
	for _, w := range ways {
		known = append(known, w.procedure)
	}
	count := 0
	protoregistry.GlobalFiles.RangeFilesByPackage("skein.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			if strings.Contains(string(service.Name()), "Peer") || slices.Contains([]protoreflect.Name{"JoinService", "LayerService", "SourceService"}, service.Name()) {
				continue // nodes call them
			}
			for j := range service.Methods().Len() {
				count++
				if !slices.Contains(known, string(service.Methods().Get(j).Name())) {
					t.Errorf("%s has no row in ways, and no reason in withoutRow", service.Methods().Get(j).FullName())
				}
			}
		}
		return true
	})
	if count < len(ways) {
		t.Errorf("found only %d procedures", count)
	}
}

func TestWebhooksGuardStreams(t *testing.T) {
	a := newAdmin(t)
	a.register("Validating", "no", "pods/exec, pods/attach, pods/portforward", "", deny)
	inside := rpc.NewInsideServiceClient(a.conn)
	ref := &skeinv1.ObjectRef{Kind: "pod", Name: "running"}

	wantError(t, apitest.ErrorOf(a.World.Exec(a.ctx, a.ClusterServiceClient, "running").Receive()), "not today")
	wantError(t, apitest.FirstError(inside.CopyOut(a.ctx, &skeinv1.CopyOutRequest{Pod: ref, Path: "/"})), "not today")
	copyIn, _ := inside.CopyIn(a.ctx)
	_ = copyIn.Send(&skeinv1.CopyInRequest{Start: &skeinv1.CopyInStart{Pod: ref, Path: "/"}})
	wantError(t, apitest.ErrorOf(copyIn.CloseAndReceive()), "not today")
	attach, _ := inside.Attach(a.ctx)
	_ = attach.Send(&skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Start{Start: &skeinv1.AttachStart{Pod: ref}}})
	wantError(t, apitest.ErrorOf(attach.Receive()), "not today")
	forward, _ := inside.PortForward(a.ctx)
	_ = forward.Send(&skeinv1.PortForwardRequest{Pod: ref, Port: 80})
	wantError(t, apitest.ErrorOf(forward.Receive()), "not today")
	a.wantCalls("CONNECT PodExecOptions running", "CONNECT PodExecOptions running", "CONNECT PodExecOptions running",
		"CONNECT PodAttachOptions running", "CONNECT PodPortForwardOptions running")
}

// releaseLeader serves the requests for releases, but carries out none.
type releaseLeader struct{ *releases.Controller }

func (l releaseLeader) RecordRelease(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	return l.Record(ctx, user, req)
}

func (l releaseLeader) UndoRelease(ctx context.Context, req undocheck.Request) (*skeinv1.UndoPlan, error) {
	return l.Undo(ctx, req)
}

func (l releaseLeader) SubmitRelease(ctx context.Context, req releases.SubmitRequest) (*skeinv1.SubmitReleaseResponse, error) {
	return l.Submit(ctx, req)
}

func (releaseLeader) InstallUpdate(context.Context, updates.InstallRequest) (*skeinv1.SubmitReleaseResponse, error) {
	return nil, errors.ErrUnsupported
}

func (l releaseLeader) CancelRelease(ctx context.Context, user, namespace, id string) (string, error) {
	return l.Cancel(ctx, user, namespace, id)
}

func TestWebhooksGuardRelease(t *testing.T) {
	const manifest = `{apiVersion: v1, kind: ConfigMap, metadata: {name: added, labels: {app.kubernetes.io/part-of: old}}}`
	a := newAdmin(t)
	term := controller.NewTerm(controller.Config{
		Consensus: soleWriter{a.Consensus}, Now: time.Now, UID: rand.Text, Sealer: a.Backend.Cfg.Sealer,
	}, slog.New(slog.DiscardHandler))
	defer term.Close()
	a.Backend.Cfg.Releases = a.newReleaseLeader(term)

	a.register("Validating", "no", "configmaps", "", deny)
	req := &skeinv1.SubmitReleaseRequest{Id: rand.Text(), Base: "none", Apply: &skeinv1.ApplyRequest{Namespace: "old", Manifest: []byte(manifest)}}
	wantError(t, apitest.ErrorOf(rpc.NewRolloutServiceClient(a.conn).SubmitRelease(a.ctx, req)), "not today")
}

func (a *admin) newReleaseLeader(term *controller.Term) releaseLeader {
	cfg := releases.Config{Directories: directories.New(term, nil, nil), Objects: func() *store.Store { return a.Backend.Store }}
	return releaseLeader{releases.New(term, cfg)}
}

func TestWebhooksGuardUndo(t *testing.T) {
	const (
		first = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: old, labels: {app.kubernetes.io/part-of: old}},
  spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: "web:1"}]}}}}`
		added = `{apiVersion: v1, kind: ConfigMap, metadata: {name: added, namespace: old, labels: {app.kubernetes.io/part-of: old}}}`
	)
	second := strings.Replace(first, "web:1", "web:2", 1) + "\n---\n" + added

	for change, plural := range map[string]string{"update": "deployments", "deletion": "configmaps"} {
		t.Run(change, func(t *testing.T) {
			a := newAdmin(t)
			term := controller.NewTerm(controller.Config{
				Consensus: soleWriter{a.Consensus}, Now: time.Now, UID: rand.Text, Sealer: a.Backend.Cfg.Sealer,
			}, slog.New(slog.DiscardHandler))
			defer term.Close()
			a.Backend.Cfg.Releases = a.newReleaseLeader(term)
			rollouts := rpc.NewRolloutServiceClient(a.conn)

			// Each version is found running, and becomes a release.
			live := observe.New(term, nil)
			histories := history.New(term, live)
			for _, manifest := range []string{first, second} {
				a.MustApply(manifest)
				err := histories.Update(a.ctx, object.ProjectHistoryKey("old"), func(h *history.Copy) error {
					objects, err := live.ProjectObjects("old", observe.ProjectKinds)
					if err != nil {
						return err
					}
					if err := histories.Supersede(h, objects, objects); err != nil {
						return err
					}
					return histories.Commit(a.ctx, h)
				})
				if err != nil {
					t.Fatal(err)
				}
			}

			a.register("Validating", "no", plural, "", deny)
			wantError(t, apitest.ErrorOf(rollouts.UndoRelease(a.ctx, &skeinv1.UndoReleaseRequest{Namespace: "old"})), "not today")
		})
	}
}

func TestNodeRemovalWithFailingWebhook(t *testing.T) {
	a := newAdmin(t)
	a.MustApply(configuration("Validating", "lost", "service: {namespace: default, name: absent}", "nodes", ""))
	wantError(t, apitest.ErrorOf(a.RemoveNode(a.ctx, &skeinv1.RemoveNodeRequest{Node: "n2"})), "failed calling webhook")
	resp, err := a.RemoveNode(a.ctx, &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
	if err != nil || !strings.Contains(resp.GetMessage(), `warning: skipped webhook "lost.example.test"`) {
		t.Errorf("RemoveNode with force = %v, %v; want a warning", resp, err)
	}
}

func TestNodeRemovalPassesAdmissionBeforeRaftChanges(t *testing.T) {
	a := newAdmin(t)
	a.Consensus.OtherVoters = map[string]time.Time{"n2": time.Now()}
	a.register("Validating", "guard", "nodes", "", deny)
	req := &skeinv1.RemoveNodeRequest{Node: "n2", Force: true}
	wantError(t, apitest.ErrorOf(a.RemoveNode(a.ctx, req)), "not today")
	if removed := a.Consensus.Removed; len(removed) > 0 {
		t.Errorf("a refused request removed the members %v", removed)
	}
	a.kube.Do("DELETE", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/guard", "").Want(200)
	if _, err := a.RemoveNode(a.ctx, req); err != nil || !slices.Equal(a.Consensus.Removed, []string{"n2"}) {
		t.Errorf("RemoveNode = %v and removed the members %v, want n2", err, a.Consensus.Removed)
	}
}

func TestWebhookCannotBlockShutdown(t *testing.T) {
	a := newAdmin(t)
	node, _ := a.Backend.Node("n2")
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	a.Put(node)
	a.register("Validating", "no", "nodes", "", deny)
	wantError(t, a.drain(a.ClusterServiceClient, &skeinv1.DrainRequest{Node: "n1", Shutdown: true}), "not today") // a user's request
	if err := a.drain(a.Root, &skeinv1.DrainRequest{Shutdown: true, TimeoutMs: 1}); err != nil {
		t.Error(err)
	}
	if node, _ := a.Backend.Node("n1"); node.Annotations[object.AnnotationDrain] == "" {
		t.Error("the shutdown was not recorded")
	}
}

func TestConflictRepeatsOnlyTheChangedObjectsWebhooks(t *testing.T) {
	f := newFixture(t)
	f.MustApply(configMap("a"))
	interfered := false
	f.register("Validating", "count", "configmaps", "", func(r *admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
		if r.Name == "b" && !interfered {
			interfered = true
			row, _ := f.Consensus.Store().Get(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "a"})
			obj, _ := object.DecodeAny(row)
			f.Put(obj)
		}
		return allow(r)
	})
	f.MustApply(strings.Replace(configMap("a"), "a: b", "a: c", 1) + "\n---\n" + configMap("b"))
	f.wantCalls("UPDATE ConfigMap a", "CREATE ConfigMap b", "UPDATE ConfigMap a")
}
