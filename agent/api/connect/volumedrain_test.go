package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// claimOn binds a claim to a volume whose data is on node n2.
func claimOn(w *apitest.World, name string, byHand bool) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	v.Name = "pv-" + name
	if byHand {
		v.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}}
	}
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
}

func using(claim string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{
			Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}},
		})
	}
}

func TestADrainTellsWhichPodsStayForTheirData(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		volumes     bool
		byHand      bool
		says, lacks string
	}{
		"it could move":       {false, false, `the data of pod/web-1, pod/web-2 is there, and out of reach while the node is off; "skein node drain n2 --move-volumes"`, "by hand"},
		"made by hand":        {false, true, "the data of pod/web-1, pod/web-2 is on a PersistentVolume made by hand, which cannot move", "--move-volumes"},
		"made by hand, asked": {true, true, "the data of pod/web-1, pod/web-2 is on a PersistentVolume made by hand, which cannot move", "--move-volumes"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			claimOn(w, "data", tt.byHand)
			inhabit(w, "web-1", using("data"))
			inhabit(w, "web-2", using("data"))
			last, said, err := drained(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000, Volumes: tt.volumes}, nil)
			if err != nil || last.GetExitCode() != backend.ExitUnsafe || strings.Count(last.GetError(), tt.says) != 1 || strings.Contains(last.GetError()+said, tt.lacks) {
				t.Errorf("got %v, %v, having said\n%swant %q", last, err, said, tt.says)
			}
			if !strings.Contains(said, "pod/web-2 stays: the data of persistentvolumeclaim/data ") {
				t.Errorf("it does not say of each Pod why it stays:\n%s", said)
			}
		})
	}
}
