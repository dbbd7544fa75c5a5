package pathmoves_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/runtime/volume"             //nolint:depguard // the fake disk copies real files
	"github.com/skein-dev/skein/runtime/volume/archive"     //nolint:depguard // and reads real archives
	"github.com/skein-dev/skein/runtime/volume/replication" //nolint:depguard // see above
)

// A world has the project shop in place on n1. Its directory has ./data/order and ./app.conf.
type world struct {
	*apitest.World
	t    *testing.T
	dir  string
	disk *disk
	// stopLeader ends the term. startLeader begins another.
	stopLeader func()
	moves      atomic.Pointer[pathmoves.Controller] // of the current term
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{World: apitest.New(t), t: t}
	root, err := filepath.EvalSymlinks(t.TempDir())
	w.dir = root + "/shop"
	w.check(err, os.MkdirAll(w.dir+"/data/in", 0o750))
	w.write("data/order", "first")
	w.write("app.conf", "setting")

	w.disk = &disk{world: w, dirs: map[string]string{}}
	w.Server.PathMoves.Disk = w.disk
	w.Server.PathMoves.Volumes = w.disk
	w.Server.PathMoves.Local = w.Consensus.Store
	w.Server.PathMoves.DataDir = root + "/skein"
	w.Server.PathMoves.Vanished = func(string) string { return "" }
	w.Server.PathMoves.Activity = func(namespace string) (pathmoves.Activity, bool) { return w.moves.Load().Activity(namespace) }

	w.MustApply(w.placement("shop", "data", "data/in", "app.conf") + "\n---\n" + w.deployment("shop", "web", "data", "data/in", "app.conf"))
	w.startLeader()
	t.Cleanup(func() { w.stopLeader() })
	return w
}

func (w *world) check(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(w.dir, name)
}

func (w *world) write(name, text string) {
	w.t.Helper()
	w.check(os.WriteFile(w.path(name), []byte(text), 0o640))
}

// wantFile checks the contents of a file. An empty text means that it must not exist.
func (w *world) wantFile(name, want string) {
	w.t.Helper()
	if got, err := os.ReadFile(w.path(name)); string(got) != want {
		w.t.Errorf("%s has %q (%v), want %q", name, got, err, want)
	}
}

// placement returns a namespace and its placement. A path may end in ":ro".
func (w *world) placement(namespace string, paths ...string) string {
	var entries []string
	for _, name := range paths {
		name, readOnly := strings.CutSuffix(name, ":ro")
		entries = append(entries, fmt.Sprintf("{path: %q, readOnly: %t}", w.path(name), readOnly))
	}
	return fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s}}
---
{apiVersion: skein.dev/v1, kind: ProjectPlacement, metadata: {name: project, namespace: %[1]s}, spec: {node: n1, directory: %q, paths: [%s]}}`,
		namespace, w.dir, strings.Join(entries, ", "))
}

// deployment returns a service as the converter writes it while its paths are in place.
func (w *world) deployment(namespace, name string, paths ...string) string {
	placed := inplace.Mounts{Paths: map[string]string{}}
	var sources, mounts []string
	for i, name := range paths {
		name, readOnly := strings.CutSuffix(name, ":ro")
		placed.Paths[fmt.Sprint("v", i)] = w.path(name)
		sources = append(sources, fmt.Sprintf("{name: v%d, hostPath: {path: %q}}", i, w.path(name)))
		mounts = append(mounts, fmt.Sprintf("{name: v%d, mountPath: /m%[1]d, readOnly: %t}", i, readOnly))
	}
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, namespace: %[2]s, labels: {app.kubernetes.io/part-of: %[2]s}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata:
      labels: {app: %[1]s, app.kubernetes.io/part-of: %[2]s}
      annotations: {compose.skein.dev/placed: %[3]q}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      containers: [{name: c, image: i, volumeMounts: [%[4]s]}]
      volumes: [%[5]s]`, name, namespace, placed.String(), strings.Join(mounts, ", "), strings.Join(sources, ", "))
}

// link records that shop has come from Docker, or is on its way.
func (w *world) link(phase dockerproject.Phase) {
	w.Put(&cluster.DockerProject{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: cluster.DockerProjectName, UID: "link"},
		Spec:       dockerproject.Spec{Phase: phase, Node: "n1", Name: "shop"},
	})
}

func (w *world) startLeader() {
	ctx, cancel := context.WithCancel(context.Background())
	moves := pathmoves.New(pathmoves.Config{Consensus: w.Consensus, API: w.Server.PathMoves, Volumes: w.disk, Now: w.Backend.Cfg.Now, Logger: w.Backend.Log})
	w.moves.Store(moves)

	var duties sync.WaitGroup
	duties.Go(func() { _ = moves.Run(ctx) })
	duties.Go(func() { w.reportReady(ctx) })
	w.stopLeader = func() {
		cancel()
		duties.Wait()
	}
}

// reportReady stands in for the Deployment controller.
func (w *world) reportReady(ctx context.Context) {
	watch := w.Consensus.Store().Changed(state.Selector{Kind: object.KindDeployment})
	defer watch.Close()

	for {
		for _, row := range w.Consensus.Store().List(object.KindDeployment, "", "") {
			if d, _ := object.Decode[appsv1.Deployment](row); d.Status.ObservedGeneration != d.Generation {
				d.Status = appsv1.DeploymentStatus{ObservedGeneration: d.Generation, UpdatedReplicas: 1, ReadyReplicas: 1}
				op, _ := object.Put(d, row.Version)
				_, _ = w.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}) // a conflict causes another change
			}
		}
		select {
		case <-watch.C():
		case <-ctx.Done():
			return
		}
	}
}

func (w *world) request(back bool, names []string) *skeinv1.MovePathsRequest {
	req := &skeinv1.MovePathsRequest{Namespace: "shop", Back: back, Id: w.Backend.Cfg.UID(), TimeoutMs: (10 * time.Second).Milliseconds()}
	for _, name := range names {
		req.Paths = append(req.Paths, w.path(name))
	}
	return req
}

func (w *world) client() skeinv1connect.PathMoveServiceClient {
	return skeinv1connect.NewPathMoveServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func (w *world) plan(back bool, names ...string) *skeinv1.PathMovePlan {
	w.t.Helper()
	plan, err := w.client().PlanPathMove(w.t.Context(), w.request(back, names))
	w.check(err)
	return plan
}

// move requests a move in shop, and returns its error.
func (w *world) move(back bool, names ...string) error {
	stream, err := w.client().MovePaths(w.t.Context(), w.request(back, names))
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()

	for {
		msg, err := stream.Receive()
		switch {
		case err != nil:
			return err
		case msg.GetError() != "":
			return errors.New(msg.GetError())
		case msg.GetDone():
			return nil
		}
	}
}

// interruptCopy starts to convert ./data, and stops the leader during the copy. The channel receives the
// result of the move.
func (w *world) interruptCopy() <-chan error {
	copying := make(chan struct{})
	w.disk.setOnFill(func(ctx context.Context) error {
		close(copying)
		<-ctx.Done()
		return ctx.Err()
	})

	result := make(chan error, 1)
	go func() { result <- w.move(false, "data") }()
	<-copying
	w.stopLeader()
	w.disk.setOnFill(nil)
	return result
}

func (w *world) wantError(err error, text string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func (w *world) stored() *placement.ProjectPlacement {
	w.t.Helper()
	p, err := object.PlacementOf(w.Consensus.Store(), "shop")
	w.check(err)
	return p
}

// wantMounts checks the sources of web's mounts, followed by its node.
func (w *world) wantMounts(want ...string) {
	w.t.Helper()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "shop", Name: "web"})
	d, err := object.Decode[appsv1.Deployment](row)
	w.check(err)

	var got []string
	spec := d.Spec.Template.Spec
	for i, v := range spec.Volumes {
		switch {
		case v.HostPath != nil:
			got = append(got, "."+strings.TrimPrefix(v.HostPath.Path, w.dir))
		case v.Secret != nil:
			got = append(got, "secret/"+v.Secret.SecretName+":"+spec.Containers[0].VolumeMounts[i].SubPath)
		default:
			got = append(got, v.PersistentVolumeClaim.ClaimName+":"+spec.Containers[0].VolumeMounts[i].SubPath)
		}
	}
	got = slices.AppendSeq(got, maps.Values(spec.NodeSelector))
	if !slices.Equal(got, want) {
		w.t.Errorf("web has the mounts and the node %q, want %q", got, want)
	}
}

// A disk keeps volumes in directories.
type disk struct {
	backend.VolumeCopies
	world *world

	mu     sync.Mutex
	dirs   map[string]string // by claim
	onFill func(context.Context) error
	// onCatchUp gets the copy while the services run. It must be set before a move.
	onCatchUp func(ctx context.Context, dir string) error
	used      atomic.Int64 // by each volume
	rotten    atomic.Bool  // each volume has a damaged file
}

func (d *disk) dir(claim string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dirs[claim]
}

func (d *disk) setOnFill(f func(context.Context) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onFill = f
}

func (d *disk) FillFrom(ctx context.Context, id string, _ int64, source volume.Source) (volume.Filled, error) {
	dir := d.world.t.TempDir()
	c := replication.NewCopy(source.Dir, dir)
	err := source.Await(func() error {
		if err := c.CatchUp(ctx); err != nil || d.onCatchUp == nil {
			return err
		}
		return d.onCatchUp(ctx, dir)
	})
	if err == nil {
		err = c.Finish(ctx)
	}

	d.mu.Lock()
	d.dirs[id] = dir
	onFill := d.onFill
	d.mu.Unlock()
	if err == nil && onFill != nil {
		err = onFill(ctx)
	}
	return volume.Filled{}, err
}

func (d *disk) FillClaim(ctx context.Context, f volumes.Filling) ([]string, error) {
	if _, err := f.Fill(ctx, &skeinv1.FillVolumeStart{Volume: f.Claim}); err != nil {
		return nil, err
	}

	claim := object.ClaimFromBackup(f.Manifest, f.Namespace, f.Claim)
	claim.UID = "claim"
	pv := storage.ProvisionedVolume{Claim: claim, Node: f.Node, UID: f.Claim, Now: metav1.Now()}.Object()
	pv.Name = "pvc-" + f.Claim
	storage.SetOwnership(pv, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, pv)
	d.world.Put(pv)
	d.world.Put(claim)
	return nil, nil
}

func (d *disk) WriteArchive(ctx context.Context, req *skeinv1.SaveVolumeRequest, w io.Writer) (*skeinv1.SavedVolume, error) {
	_, err := archive.Pack(ctx, w, d.dir(req.GetClaim()), archive.About{})
	saved := &skeinv1.SavedVolume{}
	if d.rotten.Load() {
		saved.Damaged = []*skeinv1.DamagedClaim{{Report: &skeinv1.DamageReport{Files: []*skeinv1.DamagedFile{{Path: "order"}}}}}
	}
	return saved, err
}

func (d *disk) UsedBytes(context.Context, *corev1.PersistentVolume) (int64, error) {
	return d.used.Load(), nil
}

func (d *disk) ConvertVolume(context.Context, state.Key, storage.Conversion) error { return nil }

// runningPod returns a Pod of web that mounts ./data.
func (w *world) runningPod() *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop", Name: "web-1", UID: "pod",
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "skein.dev/v1", Kind: object.KindRevision, Name: "web", UID: "r", Controller: new(true)}},
		},
		Spec: corev1.PodSpec{
			NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}},
			Volumes: []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: w.path("data")}}}},
		},
	}
}
