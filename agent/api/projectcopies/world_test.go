package projectcopies_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/projectcopies"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const gib = 1 << 30

// fakeNode holds the volumes of node n1. An archive of a volume is its content.
type fakeNode struct {
	backend.Backups

	mu      sync.Mutex
	content map[string]string // by volume
	cuts    int               // calls of Archive
	free    int64             // of 100 GiB; each volume measures 1 GiB
	// afterArchive, if not nil, runs when an archive is complete, and returns the result of Archive.
	afterArchive func(context.Context) error
}

func (n *fakeNode) read(volume string) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	return n.content[volume]
}

func (n *fakeNode) write(volume, content string) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.content[volume] = content
}

func (n *fakeNode) Archive(ctx context.Context, main *skeinv1.BackupSource, w io.Writer, others ...*skeinv1.BackupSource) (*skeinv1.SavedVolume, error) {
	n.mu.Lock()
	n.cuts++
	after := n.afterArchive
	n.mu.Unlock()

	index := grouparchive.Index{Main: grouparchive.Member{Claim: main.GetClaim(), Volume: main.GetVolume()}}
	for _, src := range others {
		index.Others = append(index.Others, grouparchive.Member{Claim: src.GetClaim(), Volume: src.GetVolume()})
	}

	err := grouparchive.Write(w, index, func(m grouparchive.Member, out io.Writer) error {
		_, err := io.WriteString(out, n.read(m.Volume))
		return err
	})
	if err == nil && after != nil {
		err = after(ctx)
	}

	return &skeinv1.SavedVolume{}, err
}

func (n *fakeNode) setAfterArchive(after func(context.Context) error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.afterArchive = after
}

func (n *fakeNode) Fill(_ context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader) (*skeinv1.FilledVolume, error) {
	body, err := io.ReadAll(archives[0])
	if err != nil {
		return nil, err
	}
	if !start.GetPaced() || start.GetMaxBytes() == 0 {
		return nil, errors.New("the copy could slow down or fill the source's disk")
	}
	n.write(start.GetVolume(), string(body))

	return &skeinv1.FilledVolume{Bytes: int64(len(body))}, nil
}

func (n *fakeNode) VolumeUsage(context.Context, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	usage := &skeinv1.VolumeUsageResponse{DiskBytes: 100 * gib, FreeBytes: n.free}
	for id := range n.content {
		usage.Volumes = append(usage.Volumes, &skeinv1.VolumeUsage{Id: id, Bytes: gib})
	}

	return usage, nil
}

func (*fakeNode) PlaceRestore(context.Context, backend.RestoreRequest) (backend.RestorePlacement, error) {
	reserve := func(context.Context, map[string]int64) (string, error) { return "", nil }

	return backend.RestorePlacement{Node: "n1", Reserve: reserve, Release: func() {}}, nil
}

// A world has the project shop. One Pod uses its claims data and wal, and none uses uploads.
type world struct {
	*apitest.World
	node   *fakeNode
	client skeinv1connect.ProjectCopyServiceClient
	term   *projectcopies.Term
	now    time.Time // the leader's monotonic clock
}

const (
	tables  = "the tables of the database"
	log     = "the log of the database"
	uploads = "the pictures of the products"
)

func newWorld(t *testing.T) *world {
	w := &world{World: apitest.New(t), node: &fakeNode{content: map[string]string{}, free: 50 * gib}, now: time.Now()}
	w.Backend.Cfg.Backups = w.node
	w.Backend.Cfg.Restores = w.node
	w.Backend.Cfg.Volumes = w.node
	w.client = newClient(w.World)
	w.term = w.Server.ProjectCopies.NewTerm()

	w.MustApply(namespace("shop"))
	w.addVolume("shop", "data", tables)
	w.addVolume("shop", "wal", log)
	w.addVolume("shop", "uploads", uploads)

	pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n1"}}
	pod.Namespace = "shop"
	pod.Name = "db"
	pod.UID = "db"
	for _, name := range []string{"data", "wal"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	w.Put(pod)

	return w
}

func newClient(w *apitest.World) skeinv1connect.ProjectCopyServiceClient {
	return skeinv1connect.NewProjectCopyServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func namespace(name string) string {
	return "{apiVersion: v1, kind: Namespace, metadata: {name: " + name + "}}"
}

func claim(project, name string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, namespace: %s}, "+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}", name, project)
}

// deployment returns the Deployment web. pod and container are additional fields of their specs.
func deployment(project, pod, container string) string {
	return fmt.Sprintf("{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: %s}, spec: {selector: {matchLabels: {app: web}}, "+
		"template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web, %s}], %s}}}}", project, container, pod)
}

func key(kind, project, name string) state.Key {
	return state.Key{Kind: kind, Namespace: project, Name: name}
}

func get[T any](w *world, key state.Key) *T {
	w.T.Helper()

	row, exists := w.Consensus.Store().Get(key)
	if !exists {
		return nil
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		w.T.Fatal(err)
	}

	return obj
}

func (w *world) exists(key state.Key) bool {
	_, exists := w.Consensus.Store().Get(key)

	return exists
}

func (w *world) record() *cluster.ProjectCopy {
	return get[cluster.ProjectCopy](w, object.ProjectCopyKey("pr"))
}

func (w *world) addVolume(project, name, content string) *corev1.PersistentVolume {
	w.MustApply(claim(project, name))
	c := get[corev1.PersistentVolumeClaim](w, key(object.KindPersistentVolumeClaim, project, name))
	v := storage.ProvisionedVolume{Claim: c, Node: "n1", UID: project + name}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1})
	storage.BindClaim(c, v)
	w.Put(v)
	w.Put(c)
	w.node.write(v.Name, content)

	return v
}

var copiedClaims = []*skeinv1.CopiedClaim{{Claim: "db", From: "data"}, {Claim: "files", From: "uploads"}, {Claim: "wal", From: "wal"}}

// start makes pr a copy of shop, and creates its claims.
func (w *world) start(ttl time.Duration) *skeinv1.SetProjectCopyResponse {
	w.T.Helper()

	resp, err := w.client.SetProjectCopy(w.T.Context(), &skeinv1.SetProjectCopyRequest{Project: "pr", Source: "shop", Claims: copiedClaims, TtlMs: ttl.Milliseconds()})
	if err != nil {
		w.T.Fatal(err)
	}
	for _, c := range copiedClaims {
		w.MustApply(claim("pr", c.GetClaim()))
	}

	return resp
}

func (w *world) fill() error {
	return apitest.ErrorOf(w.client.FillProjectCopy(w.T.Context(), &skeinv1.FillProjectCopyRequest{Project: "pr", Source: "shop", Claims: copiedClaims}))
}

func (w *world) mustFill() {
	w.T.Helper()

	if err := w.fill(); err != nil {
		w.T.Fatal(err)
	}
}

// data returns the content of a project's volumes by claim, except those that are being deleted.
func (w *world) data(project string) map[string]string {
	out := map[string]string{}
	for _, row := range w.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v := get[corev1.PersistentVolume](w, row.Key)
		if v.Spec.ClaimRef.Namespace == project && v.DeletionTimestamp == nil {
			out[v.Spec.ClaimRef.Name] = w.node.read(v.Name)
		}
	}

	return out
}

// advance lets time pass on the leader's monotonic clock, and maintains the copies.
func (w *world) advance(d time.Duration) {
	w.T.Helper()

	w.now = w.now.Add(d)
	if _, err := w.term.Sync(w.T.Context(), w.now); err != nil {
		w.T.Fatal(err)
	}
}

// collect deletes a namespace and its contents, as the garbage collector does.
func (w *world) collect(project string) {
	w.T.Helper()

	ops := []*logv1.Op{object.Delete(key(object.KindNamespace, "", project), object.AnyVersion)}
	for _, row := range w.Consensus.Store().List(state.AllKinds, project, "") {
		ops = append(ops, object.Delete(row.Key, row.Version))
	}
	if _, err := w.Consensus.Commit(w.T.Context(), &logv1.Txn{Ops: ops}); err != nil {
		w.T.Fatal(err)
	}
}

// wantRefusal calls try, which must fail with text and a hint, and change nothing.
func (w *world) wantRefusal(text string, try func() error) {
	w.T.Helper()

	before := w.Consensus.Store().Index()
	err := try()
	if err == nil || !strings.Contains(err.Error(), text) || apitest.Hint(err) == "" {
		w.T.Errorf("got %v with the hint %q, want an error with %q and a hint", err, apitest.Hint(err), text)
	}
	if w.Consensus.Store().Index() != before {
		w.T.Errorf("the request that failed with %q has changed the store", text)
	}
}
