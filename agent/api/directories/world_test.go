package directories_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A world has the leader's real controller, and a project in /srv/wiki with these services:
//
//	web:    ./data, the directory volume cache, the mirrored volume uploads, and ./conf read-only
//	worker: cache and ./queue
//	db:     ./db
type world struct {
	*apitest.World
	backend.Snapshotter
	client

	node       *fakeNode
	controller *directories.Controller
	placed     *placement.ProjectPlacement
	kept       []string // the snapshots that the Snapshotter has kept, as CLAIM@NAME
}

type client struct {
	skeinv1connect.VolumeSnapshotServiceClient
	skeinv1connect.VolumeSnapshotReadServiceClient
}

func newClient(conn *connect.Client) client {
	return client{skeinv1connect.NewVolumeSnapshotServiceClient(conn), skeinv1connect.NewVolumeSnapshotReadServiceClient(conn)}
}

// leading lets a controller write to the store of a test.
type leading struct{ *apitest.Consensus }

func (leading) Reserve(ctx context.Context, _ []state.Key) (context.Context, func()) {
	return ctx, func() {}
}
func (leading) Confirm(context.Context) error { return nil }

func newWorld(t *testing.T) *world {
	w := &world{World: apitest.New(t), node: &fakeNode{problems: map[string]string{}}}
	w.client = newClient(w.Dial(w.Server.SocketHandler(), ""))

	term := controller.NewTerm(controller.Config{Name: "n1", Consensus: leading{w.Consensus}, Now: time.Now, UID: uuid.NewString}, slog.New(slog.DiscardHandler))
	t.Cleanup(term.Close)
	w.controller = directories.New(term, w.Server.Directories, nil)
	w.Server.Directories.Local = w.node
	w.Server.Directories.Controller = func() (*directories.Controller, error) { return w.controller, nil }
	w.Server.Cfg.Snapshotter = w

	ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Status: corev1.NodeStatus{Conditions: ready}})
	w.placed = &placement.ProjectPlacement{ObjectMeta: meta(inplace.Name), Spec: inplace.Spec{Node: "n1", Directory: "/srv/wiki", Paths: []inplace.Path{
		{Path: "/srv/wiki/conf", ReadOnly: true}, {Path: "/srv/wiki/data"}, {Path: "/srv/wiki/db"}, {Path: "/srv/wiki/queue"},
	}}}
	w.Put(w.placed)

	w.putClaim("cache", false)
	w.putClaim("uploads", true)
	w.putService("web", "/srv/wiki/data", "cache", "uploads", "/srv/wiki/conf:ro")
	w.putService("worker", "cache", "/srv/wiki/queue")
	w.putService("db", "/srv/wiki/db")
	return w
}

// runController starts the controller's work in the background, which includes the reverts.
func (w *world) runController() {
	var running sync.WaitGroup
	running.Go(func() { _ = w.controller.Run(w.T.Context()) })
	w.T.Cleanup(running.Wait)
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}
}

// putClaim stores a claim and its volume, which has a ready snapshot for each ID if it is mirrored.
func (w *world) putClaim(name string, mirrored bool, snapshots ...string) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: meta(name)}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v-" + name}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: mirrored})
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	if !mirrored {
		return
	}

	mirror := &storage.MirrorState{}
	for _, id := range snapshots {
		mirror.Snapshots = append(mirror.Snapshots, storage.Snapshot{ID: id, Name: id, Phase: storage.SnapshotReady, Nodes: []string{"n1"}})
	}
	w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s-" + v.UID}, VolumeUID: v.UID, Mirror: mirror})
}

// putService stores a Deployment and its ready Pod. Each mount is a claim or a host path, with an optional :ro.
func (w *world) putService(name string, mounts ...string) {
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: name, Image: name}}}
	for i, mount := range mounts {
		source, readOnly := strings.CutSuffix(mount, ":ro")
		v := corev1.Volume{Name: fmt.Sprint("v", i)}
		if directory.IsHostPath(source) {
			v.HostPath = &corev1.HostPathVolumeSource{Path: source}
		} else {
			v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: source}
		}
		spec.Volumes = append(spec.Volumes, v)
		spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name, ReadOnly: readOnly})
	}

	w.Put(&appsv1.Deployment{ObjectMeta: meta(name), Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{}, Template: corev1.PodTemplateSpec{Spec: spec}}})
	spec.NodeName = "n1"
	ready := corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	w.Put(&corev1.Pod{ObjectMeta: meta(name + "-1"), Spec: spec, Status: ready})
}

func (w *world) state() *directory.State {
	s, err := object.DirectoriesOf(w.Consensus.Store(), "default")
	if err != nil {
		w.T.Fatal(err)
	}
	return s
}

func (w *world) KeepSnapshot(_ context.Context, claim state.Key, name string) ([]string, error) {
	w.kept = append(w.kept, claim.Name+"@"+name)
	return []string{claim.Name}, nil
}

// lastOf returns the last message of a stream.
func lastOf[M any, S interface{ Receive() (M, error) }](stream S, err error) (last M, _ error) {
	for err == nil {
		var message M
		message, err = stream.Receive()
		if err == nil {
			last = message
		}
	}
	if errors.Is(err, io.EOF) {
		return last, nil
	}
	return last, err
}

// timeoutMs never passes, even on a loaded machine.
const timeoutMs = 10 * 60 * 1000

func (w *world) tryTake(data, name string) (*skeinv1.TakeVolumeSnapshotResponse, error) {
	return lastOf(w.TakeVolumeSnapshot(w.T.Context(), &skeinv1.TakeVolumeSnapshotRequest{Claim: data, Name: name, TimeoutMs: timeoutMs}))
}

func (w *world) take(data, name string) *skeinv1.TakeVolumeSnapshotResponse {
	w.T.Helper()
	resp, err := w.tryTake(data, name)
	if err != nil {
		w.T.Fatal(err)
	}
	return resp
}

// read returns the archive of a file, which a fakeNode has only one chunk for.
func (c client) read(t *testing.T, data, snapshot, path string) (string, error) {
	last, err := lastOf(c.ReadSnapshot(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: data, Snapshot: snapshot, Path: path}))
	return string(last.GetChunk()), err
}

// A fakeNode stores no files. It records the directories that it reverts.
type fakeNode struct {
	problems   map[string]string // by directory
	prepareErr error

	mu       sync.Mutex
	stored   []*skeinv1.StoredDirectorySnapshot
	reverted []string
}

func (n *fakeNode) store(id string, set *skeinv1.DirectorySet) *skeinv1.TakenDirectories {
	taken := &skeinv1.TakenDirectories{}
	stored := &skeinv1.StoredDirectorySnapshot{Id: id}
	for _, d := range set.GetDirectories() {
		taken.Directories = append(taken.Directories, &skeinv1.DirectoryResult{Name: d.GetName(), Problem: n.problems[d.GetName()], Bytes: 7})
		stored.Directories = append(stored.Directories, d.GetName())
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.stored = append(n.stored, stored)
	return taken
}

func (n *fakeNode) Sync(context.Context, *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &skeinv1.SyncDirectoriesResponse{Snapshots: n.stored}, nil
}

func (n *fakeNode) Take(_ context.Context, start *skeinv1.DirectorySnapshotStart, _ func(context.Context, skeinv1.CaptureStep) error) (*skeinv1.TakenDirectories, error) {
	return n.store(start.GetId(), start.GetSet()), nil
}

func (n *fakeNode) PlanRevert(_ context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error) {
	plan := &skeinv1.PlanDirectoryRevertResponse{}
	for _, d := range req.GetSet().GetDirectories() {
		plan.Directories = append(plan.Directories, &skeinv1.DirectoryChanges{Name: d.GetName(), Deleted: 1})
	}
	return plan, nil
}

func (n *fakeNode) PrepareRevert(_ context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	if n.prepareErr != nil {
		return nil, n.prepareErr
	}
	return &skeinv1.PrepareDirectoryRevertResponse{SetAside: n.store(req.GetSetAside(), req.GetSet())}, nil
}

func (n *fakeNode) Revert(_ context.Context, req *skeinv1.DirectoryRevertRequest) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range req.GetSet().GetDirectories() {
		n.reverted = append(n.reverted, d.GetName())
	}
	return nil
}

func (n *fakeNode) List(_ context.Context, p *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	return &skeinv1.SnapshotListing{Entries: []*skeinv1.SnapshotEntry{{Name: p.GetPath()}}}, nil
}

func (n *fakeNode) Read(_ context.Context, p *skeinv1.DirectorySnapshotPath, archive io.Writer) ([]string, error) {
	if string(p.GetPath()) == "missing" {
		return nil, fs.ErrNotExist
	}
	_, err := fmt.Fprintf(archive, "%s:%s", p.GetDirectory(), p.GetPath())
	return nil, err
}
