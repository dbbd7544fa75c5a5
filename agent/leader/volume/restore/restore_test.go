package restore_test

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const gib = 1 << 30

// setFree reports how many GiB of a node's disk are free. Its headroom is 40 GiB.
func setFree(w *leadertest.World, node string, free int64) {
	w.Leader().ReportDisk(node, &skeinv1.DiskSpace{SizeBytes: 400 * gib, FreeBytes: free * gib})
}

func request(claim string, size int64) restore.Request {
	return restore.Request{Namespace: "default", Claims: map[string]int64{claim: size}, Volumes: map[string]string{claim: "new-" + claim}}
}

// place requests a node for a claim. The node roomiest has the most free space.
func place(w *leadertest.World, claim, roomiest string) restore.Placement {
	w.T.Helper()
	for _, node := range leadertest.ThreeNodes {
		setFree(w, node, 100)
	}
	setFree(w, roomiest, 200)

	placement, err := w.Leader().PlaceRestore(w.Ctx, request(claim, gib))
	if err != nil {
		w.T.Fatal(err)
	}
	return placement
}

// putClaim writes a claim with a volume on a node. Without a node the volume is missing, as it is
// after a snapshot was restored on a new cluster.
func putClaim(w *leadertest.World, name, node string) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
	claim.UID = types.UID(name + node)
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	volume := storage.ProvisionedVolume{Claim: claim, Node: node, UID: name + node, Now: metav1.Now()}.Object()
	storage.BindClaim(claim, volume)
	w.Put(claim)
	if node != "" {
		w.Put(volume)
	}
	w.Settle()
}

func dataAndWAL(s *appsv1.StatefulSet) {
	leadertest.ClaimTemplate("1Gi")(s)
	wal := *s.Spec.VolumeClaimTemplates[0].DeepCopy()
	wal.Name = "wal"
	s.Spec.VolumeClaimTemplates = append(s.Spec.VolumeClaimTemplates, wal)
}

func taint(n *corev1.Node) {
	n.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
}

func TestPodClaimsStayTogether(t *testing.T) {
	for name, setUp := range map[string]func(*leadertest.World){
		"pending Pod": func(w *leadertest.World) {
			putClaim(w, "data-db-0", "")
			putClaim(w, "wal-db-0", "")
			w.PutStatefulSet("db", 1, "db:v1", dataAndWAL)
		},
		"StatefulSet scaled to 0": func(w *leadertest.World) { w.PutStatefulSet("db", 0, "db:v1", dataAndWAL) },
		"Deployment scaled to 0":  func(w *leadertest.World) { w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data-db-0", "wal-db-0")) },
		"no workload yet":         func(*leadertest.World) {},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				setUp(w)
				w.Settle()
				first := place(w, "data-db-0", "n2")
				concurrent := place(w, "wal-db-0", "n3")
				if concurrent.Node != first.Node {
					t.Errorf("concurrent restores go to %s and %s, want the same node", first.Node, concurrent.Node)
				}
				first.Release()
				concurrent.Release()

				putClaim(w, "data-db-0", "n3")
				if later := place(w, "wal-db-0", "n1"); later.Node != "n3" || len(later.Warnings) > 0 {
					t.Errorf("a later restore goes to %s with warnings %q, want n3", later.Node, later.Warnings)
				}
			})
		})
	}
}

func TestRestorePlacement(t *testing.T) {
	disk := func(size string) func(*corev1.Node) {
		return func(n *corev1.Node) { n.Status.Allocatable[corev1.ResourceEphemeralStorage] = resource.MustParse(size) }
	}
	for name, tt := range map[string]struct {
		setUp   func(*leadertest.World)
		spec    func(*corev1.PodSpec)
		warning string
	}{
		"node selector": {spec: func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: "n3"} }},
		"taints": {setUp: func(w *leadertest.World) {
			w.EditNode("n1", taint)
			w.EditNode("n2", taint)
		}},
		"room for all claims": {setUp: func(w *leadertest.World) {
			w.EditNode("n1", disk("1500Mi"))
			w.EditNode("n2", disk("1500Mi"))
			w.EditNode("n3", disk("2100Mi"))
		}},
		"anti-affinity to Pods that do not exist yet": {
			setUp: func(w *leadertest.World) {
				putClaim(w, "data-db-1", "n1")
				putClaim(w, "data-db-2", "n2")
			},
			spec: func(s *corev1.PodSpec) {
				var d appsv1.Deployment
				leadertest.AntiAffinity("db")(&d)
				s.Affinity = d.Spec.Template.Spec.Affinity
			},
		},
		"the other claim is on a forbidden node": {
			setUp:   func(w *leadertest.World) { putClaim(w, "wal-db-0", "n1") },
			spec:    func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: "n3"} },
			warning: "skein volume move wal-db-0 --to n3",
		},
		"no node has enough memory": {
			spec: func(s *corev1.PodSpec) {
				s.NodeSelector = map[string]string{corev1.LabelHostname: "n3"}
				s.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Ti")}
			},
			warning: "insufficient memory",
		},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				if tt.setUp != nil {
					tt.setUp(w)
				}
				w.PutStatefulSet("db", 0, "db:v1", dataAndWAL, func(s *appsv1.StatefulSet) {
					if tt.spec != nil {
						tt.spec(&s.Spec.Template.Spec)
					}
				})
				w.Settle()
				got := place(w, "data-db-0", "n1")
				warnings := strings.Join(got.Warnings, "\n")
				if got.Node != "n3" || !slices.Equal(got.Related, []string{"wal-db-0"}) || !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != "" {
					t.Errorf("got node %s, related %v, warnings %q; want n3, wal-db-0, %q", got.Node, got.Related, warnings, tt.warning)
				}
			})
		})
	}
}

func TestUnusedClaimPlacement(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putClaim(w, "data-db-0", "n1")
		if got := place(w, "data-db-0", "n2").Node; got != "n1" {
			t.Errorf("an existing claim goes to %s, want n1", got)
		}
		if got := place(w, "data-db-1", "n2").Node; got != "n2" {
			t.Errorf("the claim of another ordinal goes to %s, want n2", got)
		}
	})
}
