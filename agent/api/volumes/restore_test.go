package volumes

import (
	"cmp"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRoomByNode(t *testing.T) {
	const gib = 1 << 30
	node := func(name, disk string) *corev1.Node {
		return &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     corev1.NodeStatus{Capacity: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(disk)}},
		}
	}
	nodes := []*corev1.Node{node("n1", "100Gi"), node("n2", "100Gi"), node("n3", "40Gi")}
	health := map[string]backend.Health{"n1": {Disk: 0.3}, "n2": {Disk: 0.2}, "n3": {}}
	for name, tt := range map[string]struct {
		volumes []*skeinv1.VolumeInfo
		want    string
	}{
		"most free bytes": {nil, "n2"},
		"volumes may still grow": {[]*skeinv1.VolumeInfo{
			{Node: "n2", SizeBytes: 60 * gib, UsedBytes: gib},
		}, "n1"},
		"full volumes do not grow": {[]*skeinv1.VolumeInfo{
			{Node: "n2", SizeBytes: 60 * gib, UsedBytes: 59 * gib},
		}, "n2"},
		"deleted data does not grow": {[]*skeinv1.VolumeInfo{
			{Node: "n2", SizeBytes: 60 * gib, KeptUntil: 1},
			{Node: "n2", SizeBytes: 60 * gib, Removing: true},
		}, "n2"},
	} {
		room := roomByNode(nodes, health, tt.volumes)
		if got := slices.MaxFunc(nodes, func(a, b *corev1.Node) int { return cmp.Compare(room[a.Name], room[b.Name]) }).Name; got != tt.want {
			t.Errorf("%s: got node %s, want %s", name, got, tt.want)
		}
	}
}
