package volumes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeUsage holds the used bytes of this node's volumes, by ID.
type fakeUsage map[string]int64

func (f fakeUsage) VolumeUsage(context.Context, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	out := &skeinv1.VolumeUsageResponse{}
	for id, bytes := range f {
		out.Volumes = append(out.Volumes, &skeinv1.VolumeUsage{Id: id, Bytes: bytes})
	}
	return out, nil
}

func TestListVolumes(t *testing.T) {
	w := apitest.New(t)
	claim := func(name string) *corev1.PersistentVolumeClaim {
		c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "c"}}
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Ki")}
		c.Status.Phase = corev1.ClaimPending
		return c
	}
	data := claim("data")
	copiedAt := time.Unix(1_800_000_000, 0)
	v := storage.ProvisionedVolume{Claim: data, Node: "n1", UID: "v"}.Object()
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: copiedAt, Bytes: 500}}}))
	storage.BindClaim(data, v)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "p"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	w.Put(v)
	w.Put(data)
	w.Put(claim("later"))
	w.Put(pod)
	w.Server.Cfg.Volumes = fakeUsage{v.Name: 700}
	client := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	got, err := client.ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	want := &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{
		{
			Volume: v.Name, Namespace: "default", Claim: "data", Node: "n1", NodeStatus: "NotReady", Phase: "Bound", SizeBytes: 1024, UsedBytes: 700, Measured: true, Pods: []string{"db"}, Mine: true,
			Copies: []*skeinv1.VolumeCopyInfo{{Node: "n2", NodeStatus: "removed", At: copiedAt.Unix(), Bytes: 500}},
		},
		{Namespace: "default", Claim: "later", Phase: "Pending", SizeBytes: 1024},
	}}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("volumes (-want +got):\n%s", diff)
	}
}

func TestListMirroredVolume(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"n1", "n2"} {
		ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}, Status: corev1.NodeStatus{Conditions: ready}})
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, v)
	record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n1"}).Add("b", "n2")
	w.Put(v)
	w.Put(claim)
	w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, Mirror: &storage.MirrorState{Record: record}})
	w.Server.Cfg.Volumes = fakeUsage{}
	w.Server.Cfg.MirrorReports = func(node, _ string) (storage.MirrorCopy, bool) {
		status := mirrorstate.Status{Flushes: 4, FlushTime: 6 * time.Millisecond, Mirrors: []mirrorstate.Mirror{{Node: "n2", Remaining: 1, Total: 4}}}
		return storage.MirrorCopy{Image: "a", Status: status}, node == "n1"
	}
	got, err := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), "")).ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	want := &skeinv1.VolumeMirrorInfo{
		Desired: 2, FlushLatencyUs: 1500, Problem: "the copy on node n2 is resyncing (75%)",
		Copies: []*skeinv1.MirrorCopyInfo{{Node: "n1", State: "primary"}, {Node: "n2", State: "resyncing", ResyncPercent: 75}},
	}
	if diff := cmp.Diff(want, got.GetVolumes()[0].GetMirror(), protocmp.Transform()); diff != "" {
		t.Errorf("mirror (-want +got):\n%s", diff)
	}
	client := skeinv1connect.NewVolumeServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	err = apitest.FirstError(client.CopyVolume(t.Context(), &skeinv1.CopyVolumeRequest{Namespace: "default", Claim: "data"}))
	if err == nil || !strings.Contains(err.Error(), "is mirrored") {
		t.Errorf("CopyVolume() = %v, want an error that says that the volume is mirrored", err)
	}
}

func TestListNamesAStuckConversion(t *testing.T) {
	w := apitest.New(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	w.Put(&storage.VolumeState{
		ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, AwaitsMirror: true,
		Move: &storage.VolumeMove{To: "n1", Convert: storage.ToMirrored, Problem: "the data does not fit"},
	})
	w.Server.Cfg.Volumes = fakeUsage{}
	got, err := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), "")).ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{})
	if want := "default/data cannot be mirrored yet: the data does not fit"; err != nil || !strings.Contains(strings.Join(got.GetNotices(), "\n"), want) {
		t.Errorf("got notices %q, %v; want %q", got.GetNotices(), err, want)
	}
}
