package volumes_test

import (
	"context"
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
	data, copiedAt := claim("data"), time.Unix(1_800_000_000, 0)
	v := storage.ProvisionedVolume{Claim: data, Node: "n1", UID: "v"}.Object()
	if err := objecttest.SetVolumeCopies(v, []storage.VolumeReplica{{Node: "n2", At: copiedAt, Bytes: 500}}); err != nil {
		t.Fatal(err)
	}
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
