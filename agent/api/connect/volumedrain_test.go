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
func claimOn(w *apitest.World, name string, static bool) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	v.Name = "pv-" + name
	if static {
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

func TestDrainReportsPodsPinnedByData(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		volumes        bool
		static         bool
		want, unwanted string
	}{
		"movable":                           {false, false, `the data of pod/web-1, pod/web-2 is on this node and is unavailable while the node is off; move it with "skein node drain n2 --move-volumes"`, "manually"},
		"static volume":                     {false, true, "the data of pod/web-1, pod/web-2 is on a manually created PersistentVolume, which cannot move", "--move-volumes"},
		"static volume with --move-volumes": {true, true, "the data of pod/web-1, pod/web-2 is on a manually created PersistentVolume, which cannot move", "--move-volumes"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			claimOn(w, "data", tt.static)
			putWebPod(w, "web-1", using("data"))
			putWebPod(w, "web-2", using("data"))
			last, output, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000, Volumes: tt.volumes}, nil)
			if err != nil || last.GetExitCode() != backend.ExitUnsafe || strings.Count(last.GetError(), tt.want) != 1 || strings.Contains(last.GetError()+output, tt.unwanted) {
				t.Errorf("Drain() = %v, %v with output\n%swant the error to contain %q once", last, err, output, tt.want)
			}
			if !strings.Contains(output, "pod/web-2 cannot move: the data of persistentvolumeclaim/data ") {
				t.Errorf("the output does not say why each Pod stays:\n%s", output)
			}
		})
	}
}
