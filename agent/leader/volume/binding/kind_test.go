package binding_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

const diskSize = 8 << 30

// Ownerships, reduced to the kind of volume.
var (
	directory = storage.Ownership{}
	reserved  = storage.Ownership{Mirrored: true}
	thin      = storage.Ownership{Mirrored: true, Thin: true}
	automatic = storage.Ownership{Mirrored: true, Thin: true, DeviceSize: diskSize}
)

// declare gives nodes a disk of diskSize, and makes them report their support.
func declare(w *leadertest.World, support storage.NodeSupport, nodes ...string) {
	for _, name := range nodes {
		w.EditNode(name, func(n *corev1.Node) {
			n.Status.Capacity = n.Status.Allocatable.DeepCopy()
			n.Status.Capacity[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(diskSize, resource.BinarySI)
			support.AddTo(&n.Status)
		})
	}
}

// setDefault stores an automatic class.
func setDefault(w *leadertest.World, isDefault string) {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "auto", UID: "auto"}, Provisioner: storage.MirroredProvisioner}
	class.Annotations = map[string]string{storage.AnnotationDefaultClass: isDefault, storage.AnnotationAutomatic: "true"}
	object.Default(class)
	w.Put(class)
}

// withDefault runs a test on nodes that support mirrors, with an automatic default class.
func withDefault(t *testing.T, nodes []string, test func(*leadertest.World)) {
	t.Helper()
	leadertest.Run(t, nodes, func(w *leadertest.World) {
		declare(w, storage.NodeSupport{}, nodes...)
		setDefault(w, "true")
		test(w)
	})
}

type claimChange func(*corev1.PersistentVolumeClaim)

// putClaim creates a claim of 1 GiB without a class, and applies the changes.
func putClaim(w *leadertest.World, name string, changes ...claimChange) {
	w.PutClaim(name, corev1.ReadWriteOnce)
	c := claimNamed(w, name)
	for _, change := range changes {
		change(c)
	}
	w.Put(c)
}

func annotated(key, value string) claimChange {
	return func(c *corev1.PersistentVolumeClaim) { metav1.SetMetaDataAnnotation(&c.ObjectMeta, key, value) }
}

func sized(size string) claimChange {
	return func(c *corev1.PersistentVolumeClaim) {
		c.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse(size)
	}
}

func ofClass(name string) claimChange {
	return func(c *corev1.PersistentVolumeClaim) { c.Spec.StorageClassName = &name }
}

// wantKind checks the kind of a claim's volume. note is a part of the reason why it is not mirrored,
// or "" if there must be none.
func wantKind(w *leadertest.World, claim string, want storage.Ownership, note string) {
	w.T.Helper()
	v := getVolume(w, claimNamed(w, claim).Spec.VolumeName)
	o := storage.OwnershipOf(v)
	if got := (storage.Ownership{Mirrored: o.Mirrored, Thin: o.Thin, DeviceSize: o.DeviceSize}); got != want {
		w.T.Errorf("%s: got %+v, want %+v", claim, got, want)
	}

	got := v.Annotations[storage.AnnotationVolumeNotMirrored]
	if !strings.Contains(got, note) || (got == "") != (note == "") {
		w.T.Errorf("%s: got the note %q, want %q", claim, got, note)
	}
	if events := w.Events(claim); (events["NotMirrored"] > 0) != (note != "") {
		w.T.Errorf("%s: got the events %v with the note %q", claim, events, note)
	}
}

func TestKindOfNewVolume(t *testing.T) {
	requestsThin := annotated(storage.AnnotationThin, "true")
	readWriteMany := func(c *corev1.PersistentVolumeClaim) { c.Spec.AccessModes[0] = corev1.ReadWriteMany }
	quotas := storage.NodeSupport{Quotas: true}

	for name, tt := range map[string]struct {
		claim []claimChange
		nodes storage.NodeSupport
		want  storage.Ownership
		note  string
	}{
		"no class":               {want: automatic},
		"names the class":        {claim: []claimChange{ofClass("auto")}, want: automatic},
		"tiny":                   {claim: []claimChange{sized("1Mi")}, want: automatic},
		"two copies":             {claim: []claimChange{annotated(storage.AnnotationCopies, "2")}, want: automatic},
		"ReadWriteMany":          {claim: []claimChange{readWriteMany}, want: automatic},
		"quotas":                 {nodes: quotas, want: thin},
		"tiny with quotas":       {claim: []claimChange{sized("1Mi")}, nodes: quotas, note: "enforces the claim's size"},
		"huge":                   {claim: []claimChange{sized("100Ti")}, note: "must be smaller"},
		"declined":               {claim: []claimChange{annotated(storage.AnnotationMirrored, "false")}, note: "is false"},
		"no copies":              {claim: []claimChange{annotated(storage.AnnotationCopies, "0")}, note: "is 0"},
		"sync interval":          {claim: []claimChange{annotated(storage.AnnotationSyncInterval, "30s")}, note: "sync-interval"},
		"waits for its node":     {claim: []claimChange{annotated(storage.AnnotationOnNodeLoss, "wait")}, note: "on-node-loss"},
		"unknown class":          {claim: []claimChange{ofClass("gp2")}, note: `"gp2", which does not exist`},
		"no modules":             {nodes: storage.NodeSupport{NoMirrors: true}, note: "no node supports"},
		"mirrored":               {claim: []claimChange{ofClass("mirrored")}, want: reserved},
		"thin":                   {claim: []claimChange{ofClass("mirrored"), requestsThin}, want: thin},
		"forged device size":     {claim: []claimChange{ofClass("mirrored"), annotated(storage.AnnotationVolumeDeviceSize, "99999999999")}, want: reserved},
		"declined, but reserved": {claim: []claimChange{ofClass("mirrored"), annotated(storage.AnnotationMirrored, "false")}, want: reserved},
	} {
		t.Run(name, func(t *testing.T) {
			withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				declare(w, tt.nodes, leadertest.ThreeNodes...)
				putClaim(w, "data", tt.claim...)
				class := claimNamed(w, "data").Spec.StorageClassName
				w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				w.Settle()

				wantKind(w, "data", tt.want, tt.note)
				if got := claimNamed(w, "data").Spec.StorageClassName; class == nil && got != nil {
					t.Errorf("the claim got the class %q, want none", *got)
				}
			})
		})
	}
}

func TestKindDependsOnThePod(t *testing.T) {
	hostPath := func(path string, readOnly bool) func(*corev1.PodSpec) {
		return func(s *corev1.PodSpec) {
			s.Volumes = append(s.Volumes, corev1.Volume{Name: "host", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}})
			s.Containers[0].VolumeMounts = append(s.Containers[0].VolumeMounts, corev1.VolumeMount{Name: "host", MountPath: "/host", ReadOnly: readOnly})
		}
	}
	pinned := func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: "n2"} }

	for name, tt := range map[string]struct {
		change func(*corev1.PodSpec)
		want   storage.Ownership
		note   string
	}{
		"writes to the host":  {hostPath("/srv/media", false), directory, "host path /srv/media"},
		"like a system path":  {hostPath("/development", false), directory, "host path /development"},
		"reads from the host": {hostPath("/srv/media", true), automatic, ""},
		"system path":         {hostPath("/etc/localtime", false), automatic, ""},
		"pinned":              {pinned, directory, "cannot run on any other node"},
	} {
		t.Run(name, func(t *testing.T) {
			withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putClaim(w, "data")
				w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), func(d *appsv1.Deployment) { tt.change(&d.Spec.Template.Spec) })
				w.Settle()
				wantKind(w, "data", tt.want, tt.note)
			})
		})
	}
}

func TestPodGetsOneKindOfVolume(t *testing.T) {
	withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setDefault(w, "false")
		putClaim(w, "old")
		putClaim(w, "pending")
		w.Deploy("old", 1, "db:v1", leadertest.MountClaims("old"))
		w.Settle()

		setDefault(w, "true")
		putClaim(w, "added")
		putClaim(w, "wal")
		putClaim(w, "data")
		putClaim(w, "scratch", annotated(storage.AnnotationMirrored, "false"))
		w.Deploy("upgraded", 1, "db:v1", leadertest.MountClaims("added", "old"))
		w.Deploy("mixed", 1, "db:v1", leadertest.MountClaims("data", "scratch"))
		w.Deploy("both", 1, "db:v1", leadertest.MountClaims("pending", "wal"))
		w.Settle()

		wantKind(w, "old", directory, "")
		wantKind(w, "added", directory, "persistentvolumeclaim/old")
		wantKind(w, "data", directory, "persistentvolumeclaim/scratch")
		wantKind(w, "pending", automatic, "")
		wantKind(w, "wal", automatic, "")

		putClaim(w, "late")
		setDefault(w, "false")
		w.Deploy("late", 1, "db:v1", leadertest.MountClaims("late"))
		w.Settle()
		wantKind(w, "late", directory, "")
		wantKind(w, "wal", automatic, "")
	})
}

func TestClaimTemplatesUseTheDefault(t *testing.T) {
	withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutStatefulSet("db", 1, "db:v1", leadertest.ClaimTemplate("1Gi"), func(s *appsv1.StatefulSet) {
			template := &corev1.PersistentVolumeClaimTemplate{Spec: s.Spec.VolumeClaimTemplates[0].Spec}
			source := corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: template}}
			s.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: source}}
		})
		w.Advance(5 * time.Second)

		wantKind(w, "data-db-0", automatic, "")
		wantKind(w, "db-0-scratch", directory, "deleted with its Pod")
	})
}

func TestNodeWithoutSupport(t *testing.T) {
	withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		declare(w, storage.NodeSupport{NoMirrors: true}, "n1")
		w.StopLeader() // a new leader needs no report
		for _, name := range []string{"a", "b", "c"} {
			putClaim(w, name)
			w.Deploy(name, 1, "db:v1", leadertest.MountClaims(name))
		}
		putClaim(w, "pinned")
		w.Deploy("pinned", 1, "db:v1", leadertest.MountClaims("pinned"), func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
		})
		w.StartLeader()
		w.Advance(5 * time.Second)

		for _, name := range []string{"a", "b", "c"} {
			wantKind(w, name, automatic, "")
		}
		wantKind(w, "pinned", directory, "node n1 does not support")
	})
}

func TestSmallClusterGetsAutomaticVolume(t *testing.T) {
	withDefault(t, []string{"n1"}, func(w *leadertest.World) {
		putClaim(w, "data")
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		wantKind(w, "data", automatic, "")
	})
}

func TestDefaultLeavesUserCreatedVolumes(t *testing.T) {
	withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putDisk(w, "disk", "1Gi", "", "n2")
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		if c := claimNamed(w, "data"); c.Spec.VolumeName != "disk" || c.Spec.StorageClassName != nil {
			t.Errorf("before any Pod: got %+v, want the volume disk and no class", c.Spec)
		}
	})
}

func TestAutomaticClaimGrowsAtOnce(t *testing.T) {
	withDefault(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putClaim(w, "data")
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()

		// The fake nodes never report that a file system has grown.
		recorded := w.VolumeStateOf("data")
		if recorded.Mirror == nil {
			t.Fatal("the volume has no record")
		}
		recorded.Mirror.Formatted = true
		w.Put(recorded)

		c := claimNamed(w, "data")
		sized("2Gi")(c)
		w.Put(c)
		w.Settle()
		if got := claimNamed(w, "data").Status; got.Capacity.Storage().String() != "2Gi" || len(got.Conditions) > 0 {
			t.Errorf("got the status %+v, want 2Gi and no conditions", got)
		}
		if got := w.VolumeStateOf("data").Mirror.Size; got != diskSize {
			t.Errorf("the device has %d bytes, want %d", got, diskSize)
		}
	})
}
