package clusterbackups_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	plan      = skeinv1.RestorePhase_RESTORE_PHASE_PLAN
	prepare   = skeinv1.RestorePhase_RESTORE_PHASE_PREPARE
	workloads = skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS
)

const shop = `
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: unused}, value: 5}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: elsewhere}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: shop}, stringData: {password: hunter2}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: wal, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: unused, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      priorityClassName: high
      containers: [{name: c, image: "db:1"}]
      volumes: [{name: a, persistentVolumeClaim: {claimName: data}}, {name: b, persistentVolumeClaim: {claimName: wal}}]
`

type world struct {
	*apitest.World
	client skeinv1connect.ClusterBackupServiceClient
	blobs  blobs
}

type blobs struct {
	backend.Images
	data map[string]string
}

func (b blobs) Blob(_ context.Context, d string, _ int64) (io.ReadCloser, int64, error) {
	data, ok := b.data[d]
	if !ok {
		return nil, 0, fs.ErrNotExist
	}
	return io.NopCloser(strings.NewReader(data)), int64(len(data)), nil
}

// archiver is a fake that writes the claim's name as the content of each archive.
type archiver struct{ backend.Backups }

func (archiver) ArchiveBlocks(_ context.Context, sources []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error) {
	return &skeinv1.SavedVolume{}, blocks.Write(w, []byte(sources[0].GetClaim()))
}

// simulate places each group on a separate node and rejects Pods with a node selector.
func simulate(groups [][]*corev1.Pod, _ []scheduling.Claim) ([]scheduling.Choice, error) {
	out := make([]scheduling.Choice, len(groups))
	for i, pods := range groups {
		out[i].Node = fmt.Sprint("new", i+1)
		if len(pods[0].Spec.NodeSelector) > 0 {
			out[i] = scheduling.Choice{Refused: &scheduling.Refusal{}}
		}
	}
	return out, nil
}

func start(t *testing.T) *world {
	w := &world{World: apitest.Start(t), blobs: blobs{data: map[string]string{}}}
	w.Backend.Cfg.Images = w.blobs
	w.Backend.Cfg.Backups = archiver{}
	w.Backend.Cfg.Simulate = simulate
	w.client = skeinv1connect.NewClusterBackupServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	return w
}

// startShop returns a cluster in which the claims "data" and "wal" have volumes with data, and the
// image db:1 has been pushed.
func startShop(t *testing.T) *world {
	t.Parallel()
	w := start(t)
	w.MustApply(shop)
	w.bind("data", "n1")
	w.bind("wal", "n1")
	add := func(data string) string {
		d := digest.FromString(data).String()
		w.blobs.data[d] = data
		return fmt.Sprintf(`{"digest":%q,"size":%d}`, d, len(data))
	}
	manifest := add(fmt.Sprintf(`{"config":%s,"layers":[%s]}`, add("config"), add("layer")))
	index := fmt.Sprintf(`{"manifests":[%s,{"digest":%q}]}`, manifest, digest.FromString("another platform"))
	add(index)
	w.Put(&object.Image{
		ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("db:1"), UID: "image"},
		Spec:       object.ImageSpec{Reference: "db:1", Digest: digest.FromString(index).String()},
	})
	return w
}

func (w *world) get(kind, name string) object.Object {
	w.T.Helper()
	row, ok := w.Consensus.Store().Get(state.Key{Kind: kind, Namespace: "shop", Name: name})
	if !ok {
		return nil
	}
	row, err := w.Backend.Store.Unsealed(row)
	if err != nil {
		w.T.Fatal(err)
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		w.T.Fatal(err)
	}
	return obj
}

func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	return w.get(object.KindPersistentVolumeClaim, name).(*corev1.PersistentVolumeClaim)
}

// bind gives a claim a volume with data.
func (w *world) bind(name, node string) {
	claim := w.claim(name)
	volume := storage.ProvisionedVolume{Claim: claim, Node: node, UID: name}.Object()
	delete(volume.Annotations, storage.AnnotationVolumeNew)
	storage.BindClaim(claim, volume)
	w.Put(volume)
	w.Put(claim)
}

type backup struct {
	start          *skeinv1.ExportStart
	objects, image []byte
	parts          [][]byte // the data of each part that consists of blocks
	received       int      // the size of the blocks that were sent
	groups         []*skeinv1.RestoreGroup
	warnings       string
	missing        string // the reasons
}

func (w *world) export(namespace string) (*backup, error) {
	return w.exportTo(map[blocks.ID][]byte{}, namespace)
}

// exportTo adds the received blocks to stored.
func (w *world) exportTo(stored map[blocks.ID][]byte, namespace string) (*backup, error) {
	stream, err := w.client.ExportClusterBlocks(w.T.Context())
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	stream.Send(&skeinv1.ExportClusterBlocksRequest{Namespace: namespace, BlockKey: make([]byte, len(blocks.Key{})), AllowHostPaths: true})
	for id := range stored {
		stream.Send(&skeinv1.ExportClusterBlocksRequest{Known: id[:]})
	}
	stream.CloseSend()

	b := &backup{}
	sink := &mapSink{stored: stored}
	for {
		m, err := stream.Receive()
		if err != nil {
			return nil, err
		}
		batch := blocks.Batch{Put: m.GetBlocks().GetPut(), Data: m.GetBlocks().GetData(), Frames: m.GetBlocks().GetFrames(), Append: m.GetBlocks().GetAppend()}
		if err := batch.Deliver(sink); err != nil {
			return nil, err
		}

		end := m.GetPartEnd()
		switch {
		case m.GetDone():
			b.received = sink.received
			return b, nil
		case m.GetStart() != nil:
			b.start = m.GetStart()
		case m.GetPart() != nil:
			sink.file = nil
		case len(end.GetClaims()) > 0:
			b.groups = append(b.groups, &skeinv1.RestoreGroup{Namespace: end.GetNamespace(), Claims: end.GetClaims()})
			b.parts = append(b.parts, sink.file)
		case end != nil && sink.file != nil:
			b.image = append(b.image, sink.file...)
			b.parts = append(b.parts, sink.file)
		}
		b.objects = append(b.objects, m.GetChunk()...)
		b.warnings += m.GetWarning()
		b.missing += m.GetMissing().GetReason()
	}
}

func (w *world) mustExport(namespace string) *backup {
	w.T.Helper()
	b, err := w.export(namespace)
	if err != nil {
		w.T.Fatal(err)
	}
	return b
}

type request = skeinv1.RestoreClusterStart

func (w *world) restore(b *backup, req *request) (*skeinv1.RestoreClusterResponse, error) {
	stream, err := w.client.RestoreCluster(w.T.Context())
	if err != nil {
		return nil, err
	}

	req.Groups = b.groups
	if req.GetBackupId() == "" {
		req.BackupId = "b1"
	}
	stream.Send(&skeinv1.RestoreClusterRequest{Start: req, Chunk: b.objects})
	return stream.CloseAndReceive()
}

func (w *world) mustRestore(b *backup, req *request) *skeinv1.RestoreClusterResponse {
	w.T.Helper()
	out, err := w.restore(b, req)
	if err != nil {
		w.T.Fatal(err)
	}
	return out
}

func TestNamespaceBackupIncludesDependencies(t *testing.T) {
	w := startShop(t)
	w.MustApply(`{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: skein.dev/mirrored, metadata: {name: automatic, ` +
		`annotations: {storageclass.kubernetes.io/is-default-class: "true", skein.dev/automatic: "true"}}}`) // no claim depends on it
	b := w.mustExport("shop")
	var list struct {
		Items []metav1.PartialObjectMetadata
	}
	if err := json.Unmarshal(b.objects, &list); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, item := range list.Items {
		got = append(got, item.Kind+"/"+item.Name)
	}
	slices.Sort(got)
	want := []string{
		"Deployment/db", "Image/" + object.ImageName("db:1"), "Namespace/shop", "PersistentVolumeClaim/data",
		"PersistentVolumeClaim/unused", "PersistentVolumeClaim/wal", "PriorityClass/high", "Secret/login",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("objects (-want +got):\n%s", diff)
	}
	files := 0
	for r := tar.NewReader(bytes.NewReader(b.image)); ; files++ {
		if _, err := r.Next(); err != nil {
			break
		}
	}
	if len(b.groups) != 2 || files != 6 { // oci-layout, index.json, index, manifest, layer, config
		t.Errorf("got %d volume archives and %d image files, want 2 and 6", len(b.groups), files)
	}
}

func TestMissingDataIsNeverDroppedSilently(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(*world)
		incomplete bool
		want       string
	}{
		"lost node":      {func(w *world) { w.bind("wal", "gone") }, true, "shop/wal is on node gone"},
		"missing layer":  {func(w *world) { delete(w.blobs.data, digest.FromString("layer").String()) }, true, "image db:1 is unavailable"},
		"corrupt layer":  {func(w *world) { w.blobs.data[digest.FromString("layer").String()] = "LAYER" }, true, "is corrupt"},
		"missing volume": {func(w *world) { c := w.claim("unused"); c.Spec.VolumeName = "pvc-gone"; w.Put(c) }, true, "shop/unused is missing"},
		"nfs volume": {func(w *world) {
			c := w.claim("unused")
			c.Spec.VolumeName = "nas"
			w.Put(c)
			w.Put(&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "nas", UID: "nas"}, Spec: corev1.PersistentVolumeSpec{
				PersistentVolumeSource: corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/x"}},
			}})
		}, false, "its nfs volume nas"},
		"hostPath volume": {func(w *world) {
			w.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", UID: "p"}, Spec: corev1.PodSpec{
				Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}}},
			}})
		}, false, "hostPath volume /srv of pod shop/p"},
	} {
		t.Run(name, func(t *testing.T) {
			w := startShop(t)
			c.change(w)
			b := w.mustExport("")
			if (b.missing != "") != c.incomplete {
				t.Fatalf("missing data = %q, want an incomplete backup: %v", b.missing, c.incomplete)
			}
			got := b.missing
			if !c.incomplete {
				got = b.warnings
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestServicesAreRestoredWithTheirAddressPool(t *testing.T) {
	t.Parallel()
	const (
		pool    = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: lan}, spec: {addresses: [%s]}}\n---\n"
		service = "{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {type: LoadBalancer, loadBalancerIP: 192.0.2.10, ports: [{port: 80}]}}"
		lan     = "192.0.2.10-192.0.2.11"
	)
	old := start(t)
	old.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---\n" + fmt.Sprintf(pool+service, lan, "web", "shop"))
	b := old.mustExport("")
	for name, c := range map[string]struct{ existing, address, warning string }{
		"new cluster":   {"", "192.0.2.10", ""},
		"another pool":  {fmt.Sprintf(pool, "198.51.100.10"), "", "192.0.2.10, which is not in any AddressPool"},
		"taken address": {fmt.Sprintf(pool+service, lan, "other", "default"), "", "192.0.2.10, which is used by service default/other"},
	} {
		t.Run(name, func(t *testing.T) {
			w := start(t)
			if c.existing != "" {
				w.MustApply(c.existing)
			}
			warnings := strings.Join(w.mustRestore(b, &request{Phase: plan}).GetWarnings(), "\n")
			if !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
				t.Errorf("warnings = %q, want %q", warnings, c.warning)
			}
			w.mustRestore(b, &request{Phase: prepare})
			w.mustRestore(b, &request{Phase: workloads})
			if got := w.get(object.KindService, "web").(*corev1.Service).Spec.LoadBalancerIP; got != c.address {
				t.Errorf("address = %q, want %q", got, c.address)
			}
		})
	}
}

func TestRestoreOverARunningProjectNamesThePortsThatItOpens(t *testing.T) {
	t.Parallel()
	const (
		project = `{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: "web:1"}]}}}}
`
		published = "---\n{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8001}]}}"
	)
	old := start(t)
	old.MustApply(project + published)
	b := old.mustExport("")

	for _, isRunning := range []bool{false, true} {
		w := start(t)
		if isRunning {
			w.MustApply(project)
		}
		warnings := strings.Join(w.mustRestore(b, &request{Phase: plan}).GetWarnings(), "\n")
		if strings.Contains(warnings, "exposes 8001/TCP") != isRunning {
			t.Errorf("with a running project: %t, the warnings are %q", isRunning, warnings)
		}
	}
}

func TestWorkloadsAreRestoredAfterTheirData(t *testing.T) {
	b := startShop(t).mustExport("")
	w := start(t)
	w.UseOtherSealingKey()
	index := w.Consensus.Store().Index()
	out := w.mustRestore(b, &request{Phase: plan})
	if w.Consensus.Store().Index() != index {
		t.Error("the plan changed the cluster")
	}
	if g := out.GetGroups(); len(g) != 2 || g[0].GetNode() != "new1" || g[1].GetNode() != "new1" || !slices.Equal(out.GetImages(), []string{"db:1"}) {
		t.Fatalf("plan = %v, want both of the Pod's claims on node new1 and the image db:1", out)
	}
	w.mustRestore(b, &request{Phase: prepare})
	if got := w.get(object.KindSecret, "login").(*corev1.Secret).Data["password"]; string(got) != "hunter2" {
		t.Errorf("restored password = %q, want hunter2", got)
	}
	if data, unused := w.claim("data").Spec.VolumeName, w.claim("unused").Spec.VolumeName; data == "" || unused != "" {
		t.Errorf("volume names of claims data and unused = %q and %q; want a name only for data, which must wait for its volume", data, unused)
	}
	w.bind("data", "n1")
	if _, err := w.restore(b, &request{Phase: workloads}); err == nil || w.get(object.KindDeployment, "db") != nil {
		t.Fatalf("workloads were restored without all data: %v", err)
	}

	// Repeat the restore, as after an interruption.
	out = w.mustRestore(b, &request{Phase: plan})
	if g := out.GetGroups(); len(g) != 1 || g[0].GetClaims()[0] != "wal" || len(out.GetKept()) != 1 || len(out.GetWarnings()) > 0 {
		t.Fatalf("repeated plan = %v, want only wal to be restored", out)
	}
	w.mustRestore(b, &request{Phase: prepare})
	w.bind("wal", "n1")
	out = w.mustRestore(b, &request{Phase: workloads})
	if w.get(object.KindDeployment, "db") == nil || !out.GetApplied()[0].GetAwaitable() {
		t.Errorf("the Deployment is missing or not awaited: %v", out)
	}
}

func TestRestoreOverwritesNothingWithoutReplace(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	w.MustApply(strings.Replace(shop, "hunter2", "changed", 1))
	password := func() string { return string(w.get(object.KindSecret, "login").(*corev1.Secret).Data["password"]) }
	for _, phase := range []skeinv1.RestorePhase{plan, prepare} {
		_, err := w.restore(b, &request{Phase: phase})
		apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	}
	out := w.mustRestore(b, &request{Phase: prepare, SkipExisting: true})
	if len(out.GetGroups()) > 0 || password() != "changed" || !strings.Contains(fmt.Sprint(out.GetWarnings()), "secret shop/login") {
		t.Errorf("with SkipExisting: got password %q and response %v; want the changed password, no groups and a warning", password(), out)
	}
	volume := w.claim("data").Spec.VolumeName
	out = w.mustRestore(b, &request{Phase: prepare, Replace: true})
	if len(out.GetGroups()) != 2 || password() != "hunter2" || w.claim("data").Spec.VolumeName != volume {
		t.Errorf("with Replace: got password %q and response %v; want the backed-up password, two groups and the same volume", password(), out)
	}
	if _, err := w.restore(b, &request{Phase: plan}); err == nil {
		t.Error("after an interrupted Replace, the old data was treated as restored")
	}
	w.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "bare", UID: "p"}, Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{
		{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "wal"}}},
	}}})
	if _, err := w.restore(b, &request{Phase: plan, Replace: true}); err == nil {
		t.Error("the plan accepts a claim whose Pod cannot be restarted")
	}
}

func TestRestoreReportsMissingNodes(t *testing.T) {
	old := startShop(t)
	old.MustApply(strings.Replace(shop, "priorityClassName: high", "nodeSelector: {kubernetes.io/hostname: old7}", 1))
	out := start(t).mustRestore(old.mustExport(""), &request{Phase: plan, Namespace: "shop"})
	if u := out.GetUnschedulable(); len(u) != 1 || !strings.Contains(u[0].GetReason(), "shop/db must run on node old7") {
		t.Errorf("unschedulable workloads = %v, want shop/db, tied to node old7", u)
	}
	if g := out.GetGroups(); len(g) != 2 || g[0].GetNode() == "" {
		t.Errorf("planned groups = %v, want two groups with a node although the workload is unschedulable", g)
	}
}

func TestEveryKindIsRestored(t *testing.T) {
	t.Parallel()
	old, w := start(t), start(t)
	apitest.ForWritableKinds(func(kind string) { old.ApplyMany(t, kind, "one-"+strings.ToLower(kind), 1, 1) })
	b := old.mustExport("")
	for _, phase := range []skeinv1.RestorePhase{plan, prepare, workloads} {
		w.mustRestore(b, &request{Phase: phase})
	}
	apitest.ForWritableKinds(func(kind string) {
		want, got := len(old.Consensus.Store().List(kind, "", "")), len(w.Consensus.Store().List(kind, "", ""))
		if kind == object.KindLease {
			want = 0
		}
		if got != want {
			t.Errorf("got %d objects of kind %s, want %d", got, kind, want)
		}
	})
	if out := w.mustRestore(b, &request{Phase: plan}); len(out.GetWarnings()) > 0 {
		t.Errorf("a repeated restore returned warnings: %v", out.GetWarnings())
	}
}

func TestRouterKeysAreRestoredBeforeIngresses(t *testing.T) {
	t.Parallel()
	old, w := start(t), start(t)
	old.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: skein-system}}
---
{apiVersion: v1, kind: Secret, metadata: {name: router.default, namespace: skein-system}, stringData: {host: "*"}}
---
{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {acme: {directory: local}}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}`)
	old.Put(&ingress.TLSCertificate{ObjectMeta: metav1.ObjectMeta{Name: "_", UID: "uid"}})
	old.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "_", UID: "uid"}})
	w.mustRestore(old.mustExport(""), &request{Phase: prepare})
	for kind, want := range map[string]int{object.KindSecret: 1, object.KindRouter: 1, object.KindIngress: 0, object.KindTLSCertificate: 0} {
		if got := len(w.Consensus.Store().List(kind, "", "")); got != want {
			t.Errorf("got %d objects of kind %s, want %d", got, kind, want)
		}
	}
}

func TestOnlyAdministratorsUseClusterBackups(t *testing.T) {
	w := startShop(t)
	w.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "s"},
		Spec:       cluster.BackupScheduleSpec{Schedule: "@daily"}, Status: cluster.BackupScheduleStatus{Error: "list s3://private: denied"},
	})
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	conn := w.Dial(w.Server.ClientHandler(), token.GetToken())
	w.client = skeinv1connect.NewClusterBackupServiceClient(conn)
	exportBlocks := func() error {
		stream, err := w.client.ExportClusterBlocks(t.Context())
		if err != nil {
			return err
		}
		defer stream.Close()
		_ = stream.Send(&skeinv1.ExportClusterBlocksRequest{}) // Receive returns the error
		return apitest.ErrorOf(stream.Receive())
	}
	exportImage := func() error {
		stream, err := w.client.ExportImage(t.Context(), &skeinv1.ExportImageRequest{Namespace: "shop"})
		if err != nil {
			return err
		}
		defer stream.Close()
		return apitest.ErrorOf(stream.Receive())
	}
	errs := []error{
		apitest.ErrorOf(w.client.GetBackupSecret(t.Context(), &skeinv1.GetBackupSecretRequest{})),
		exportBlocks(),
		apitest.FirstError(w.client.ExportCluster(t.Context(), &skeinv1.ExportClusterRequest{})),
		apitest.ErrorOf(w.client.SurveyHostPaths(t.Context(), &skeinv1.SurveyHostPathsRequest{})),
		exportImage(),
		apitest.ErrorOf(w.restore(&backup{}, &request{Phase: plan})),
		apitest.ErrorOf(w.client.PutBackupSchedule(t.Context(), &skeinv1.PutBackupScheduleRequest{})),
		apitest.ErrorOf(w.client.ListBackupSchedules(t.Context(), &skeinv1.ListBackupSchedulesRequest{})),
		apitest.ErrorOf(w.client.DeleteBackupSchedule(t.Context(), &skeinv1.DeleteBackupScheduleRequest{Name: "nightly"})),
		apitest.ErrorOf(w.client.ResumeBackupSchedule(t.Context(), &skeinv1.ResumeBackupScheduleRequest{Name: "nightly"})),
		apitest.ErrorOf(w.client.RecordClusterBackup(t.Context(), &skeinv1.RecordClusterBackupRequest{})),
		apitest.ErrorOf(w.client.ForgetClusterBackup(t.Context(), &skeinv1.ForgetClusterBackupRequest{})),
	}
	if n := skeinv1.File_skein_v1_clusterbackup_proto.Services().Get(0).Methods().Len(); n != len(errs) {
		t.Errorf("%d of %d methods are tested", len(errs), n)
	}
	for _, err := range errs {
		apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	}
	editor, err1 := skeinv1connect.NewClusterServiceClient(conn).Status(t.Context(), &skeinv1.StatusRequest{})
	admin, err2 := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if text := editor.GetText(); !strings.Contains(text, "nightly: the last backup failed") || strings.Contains(text, "s3://private") || !strings.Contains(admin.GetText(), "s3://private") {
		t.Errorf("want the failure in both statuses, and the bucket name only for the administrator; editor:\n"+
			"%s\n"+
			"administrator:\n"+
			"%s", text, admin.GetText())
	}
}

func TestReplaceStopsChangedWorkloadsFirst(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	w.MustApply(strings.Replace(shop, "db:1", "db:2", 1))
	db := func() (int32, string) {
		d := w.get(object.KindDeployment, "db").(*appsv1.Deployment)
		return *d.Spec.Replicas, d.Spec.Template.Spec.Containers[0].Image
	}
	w.mustRestore(b, &request{Phase: prepare, Replace: true})
	if replicas, _ := db(); replicas != 0 {
		t.Errorf("before the data is restored: %d replicas, want 0", replicas)
	}
	w.mustRestore(b, &request{Phase: workloads, Replace: true})
	if replicas, image := db(); replicas != 1 || image != "db:1" {
		t.Errorf("after the restore: %d replicas of %s, want one of db:1", replicas, image)
	}
}

func TestLostDataIsRestoredWithoutReplace(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: w.claim("data").Spec.VolumeName})
	w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: row.Key.Name, UID: "s"}, VolumeUID: types.UID(row.UID), MissingSince: time.Now()})
	groups := w.mustRestore(b, &request{Phase: plan, SkipExisting: true}).GetGroups()
	if len(groups) != 1 || groups[0].GetClaims()[0] != "data" {
		t.Errorf("the plan restores %v, want data", groups)
	}
}
