package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func automaticDefault() map[string]*storagev1.StorageClass {
	class := &storagev1.StorageClass{Provisioner: MirroredProvisioner}
	class.Name = "auto"
	class.Annotations = map[string]string{AnnotationDefaultClass: "true", AnnotationAutomatic: "true"}
	defaultClass(class)
	return map[string]*storagev1.StorageClass{class.Name: class}
}

func TestAutomaticDefaultDoesNotChangeBinding(t *testing.T) {
	volumes := map[string]*corev1.PersistentVolume{
		"plain":  volume(t, "plain", "capacity: {storage: 5Gi}"),
		"shared": volume(t, "shared", "capacity: {storage: 5Gi}, accessModes: [ReadWriteMany]"),
		"manual": volume(t, "manual", "capacity: {storage: 50Gi}, storageClassName: manual"),
	}
	volumes["plain"].Labels = map[string]string{"a": "b"}

	const small = "resources: {requests: {storage: 1Gi}}"
	for _, spec := range []string{
		small,
		"resources: {requests: {storage: 20Gi}}",
		small + ", accessModes: [ReadWriteMany]",
		small + ", selector: {matchLabels: {a: b}}",
		small + ", selector: {matchLabels: {a: c}}",
		small + ", volumeName: manual",
		small + ", volumeName: missing",
		small + ", storageClassName: ''",
		small + ", storageClassName: standard",
	} {
		c := claim(t, "data", spec)
		without := &Inventory{Volumes: volumes}
		with := &Inventory{Volumes: volumes, Classes: automaticDefault()}
		if diff := cmp.Diff(without.Offer(c), with.Offer(c)); diff != "" {
			t.Errorf("%s: the offer differs (-without a default +with one):\n%s", spec, diff)
		}
	}
}

func TestSupportSurvivesNodeStatus(t *testing.T) {
	const disk = 8 << 30
	for _, want := range []NodeSupport{
		{Disk: disk},
		{Disk: disk, NoMirrors: true},
		{Disk: disk, Quotas: true},
		{Disk: 500 << 30}, // a dedicated disk for volumes
	} {
		status := &corev1.NodeStatus{Capacity: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("8Gi")}}
		want.AddTo(status)
		if got := SupportOf(status); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}

	if got := SupportOf(&corev1.NodeStatus{}); got != (NodeSupport{}) {
		t.Errorf("a node that has not reported has %+v, want no obstacles", got)
	}
}

func TestAutomaticObstacle(t *testing.T) {
	able := NodeSupport{}
	unable := NodeSupport{NoMirrors: true}
	for name, tt := range map[string]struct {
		nodes map[string]NodeSupport
		want  string
	}{
		"one node":         {map[string]NodeSupport{"n1": able}, ""},
		"two of three":     {map[string]NodeSupport{"n1": able, "n2": able, "n3": unable}, ""},
		"one of three":     {map[string]NodeSupport{"n1": able, "n2": unable, "n3": unable}, "only one node"},
		"none":             {map[string]NodeSupport{"n1": unable}, "no node supports"},
		"before any joins": {nil, ""},
	} {
		got := Support{Nodes: tt.nodes}.AutomaticObstacle()
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestDeviceSize(t *testing.T) {
	s := Support{Nodes: map[string]NodeSupport{"n1": {Disk: 8 << 30}, "n2": {Disk: 80 << 30, Quotas: true}}}
	if got := s.DeviceSize("n1"); got != 80<<30 {
		t.Errorf("got %d, want the largest disk", got)
	}
	if got := s.DeviceSize("n2"); got != 0 {
		t.Errorf("with quotas: got %d, want 0", got)
	}

	s.Nodes["n3"] = NodeSupport{Disk: 100 << 40}
	if got := s.DeviceSize("n1"); got >= mirrorstate.MaxSize || got < 15<<40 {
		t.Errorf("with a huge disk: got %d, want a little less than the maximum", got)
	}
}

func TestExplainSaysWhyVolumeIsNotMirrored(t *testing.T) {
	c := claim(t, "data", "resources: {requests: {storage: 1Gi}}")
	v := ProvisionedVolume{Claim: c, Node: "n1", UID: "v"}.Object()
	BindClaim(c, v)
	SetNotMirrored(v, "the reason")

	explains := func() bool {
		e := &kind.Explanation{Object: "persistentvolumeclaim/data", Now: time.Unix(100, 0)}
		explainNotMirrored(e, c, v)
		return strings.Contains(e.String(), "the reason")
	}
	if !explains() {
		t.Error("the explanation lacks the reason")
	}

	SetOwnership(v, Ownership{Generation: 2, Mirrored: true})
	if explains() {
		t.Error("the explanation still has the reason after a conversion")
	}
}
