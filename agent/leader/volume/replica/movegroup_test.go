package replica_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// withNeighbors runs a test with the claims "a" and "b" on n2, each used by a Deployment of the same
// name. It runs the test for both orders of the claims, because groups are sorted.
func withNeighbors(t *testing.T, test func(d *disks, claim, other string)) {
	t.Helper()
	leadertest.SkipIfShort(t)
	t.Parallel()
	for claim, other := range map[string]string{"a": "b", "b": "a"} {
		t.Run(claim, func(t *testing.T) {
			withDisks(t, []string{"n1", "n2", "n3"}, func(d *disks) {
				for _, node := range []string{"n1", "n3"} {
					d.EditNode(node, func(n *corev1.Node) { n.Spec.Unschedulable = true })
				}
				for _, name := range []string{"a", "b"} {
					d.PutClaim(name, corev1.ReadWriteOnce)
					d.scale(name, 1)
					time.Sleep(5 * time.Second)
				}
				d.Uncordon("n1")
				d.Uncordon("n3")
				d.Settle()
				test(d, claim, other)
			})
		})
	}
}

func (d *disks) scale(claim string, replicas int32) {
	d.Deploy(claim, replicas, "db:v1", leadertest.MountClaims(claim))
}

func (d *disks) startMove(claim, to string) {
	d.T.Helper()
	if _, err := d.Leader().MoveVolume(d.Ctx, leadertest.ClaimKey(claim), to); err != nil {
		d.T.Fatal(err)
	}
}

// wantSettledOn checks that a claim's data is on a node and is not being moved.
func (d *disks) wantSettledOn(claim, node string) {
	d.T.Helper()
	if got, move := d.VolumeNode(claim), d.VolumeStateOf(claim).Move; got != node || move != nil {
		d.T.Fatalf("%s is on %s with move %+v, want it on %s with no move", claim, got, move, node)
	}
}

func TestMoveIgnoresUnusedVolumeAfterPodsAreGone(t *testing.T) {
	withNeighbors(t, func(d *disks, claim, other string) {
		d.scale(other, 0)
		time.Sleep(time.Minute)
		before := d.lines(claim)
		d.startMove(claim, "n3")
		d.scale(claim, 0)
		time.Sleep(time.Minute)
		d.wantSettledOn(claim, "n3")
		d.wantSettledOn(other, "n2")
		d.scale(claim, 1)
		time.Sleep(5 * time.Second)
		d.wantIntact(claim, before)
	})
}

func TestMoveIncludesVolumeThatJoinsGroup(t *testing.T) {
	withNeighbors(t, func(d *disks, claim, other string) {
		a, b := d.lines("a"), d.lines("b")
		d.startMove(claim, "n3")
		d.Deploy("both", 1, "db:v1", leadertest.MountClaims(claim, other))
		time.Sleep(time.Minute)
		d.wantSettledOn(claim, "n3")
		d.wantSettledOn(other, "n3")
		d.wantIntact("a", a)
		d.wantIntact("b", b)
	})
}

// The Pod of the joining volume is still running, so it must be stopped too.
func TestMoveIncludesVolumeThatJoinsDuringFinalTransfer(t *testing.T) {
	withNeighbors(t, func(d *disks, claim, other string) {
		a, b := d.lines("a"), d.lines("b")
		d.startMove(claim, "n3")
		for !d.VolumeStateOf(claim).Move.Stopping {
			time.Sleep(time.Millisecond)
		}
		d.Deploy("both", 1, "db:v1", leadertest.MountClaims(claim, other))
		time.Sleep(time.Minute)
		d.wantSettledOn(claim, "n3")
		d.wantSettledOn(other, "n3")
		d.wantIntact("a", a)
		d.wantIntact("b", b)
	})
}

func TestMovesOfOneGroupEndOnOneNode(t *testing.T) {
	withNeighbors(t, func(d *disks, claim, other string) {
		a, b := d.lines("a"), d.lines("b")
		d.startMove(claim, "n3")
		d.startMove(other, "n1")
		d.Deploy("both", 1, "db:v1", leadertest.MountClaims(claim, other))
		time.Sleep(time.Minute)
		d.wantSettledOn(other, d.VolumeNode(claim))
		d.wantMoved("a", "n2", a)
		d.wantMoved("b", "n2", b)
	})
}

// One bare Pod is still terminating when the restarted move stops another.
func TestRestartedMoveRecreatesAllBarePods(t *testing.T) {
	withNeighbors(t, func(d *disks, claim, other string) {
		for _, name := range []string{claim, other} {
			d.Put(slowBarePod("bare-"+name, name))
		}
		d.Settle()
		d.startMove(claim, "n3")
		time.Sleep(10 * time.Second)
		d.Deploy("both", 1, "db:v1", leadertest.MountClaims(claim, other))
		time.Sleep(2 * time.Minute)
		if got := d.PodsByNode(); got["n3"] != 5 {
			d.T.Errorf("Pods are on %v, want those of three Deployments and two bare Pods on n3", got)
		}
	})
}

// slowBarePod returns a Pod that uses a claim and takes 25 seconds to stop.
func slowBarePod(name, claim string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)},
		Spec: corev1.PodSpec{
			Containers: []corev1.Container{{
				Name: "main", Image: "db:v1", VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}},
				Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 25}}},
			}},
			Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
			}}},
		},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}
