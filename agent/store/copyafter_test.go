package store

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

func TestCopyAfterWarnsAboutPodsWithoutALease(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		format       uint32
		leased, want bool
	}{{format: core.FormatLateLease - 1, want: true}, {format: core.FormatLateLease - 1, leased: true}, {format: core.FormatLateLease}} {
		s := newStore()
		s.cfg.Format = func() uint32 { return tt.format }
		pod := &corev1.Pod{}
		pod.Namespace = "default"
		pod.Name = "db"
		pod.UID = "db"
		if err := core.SetPodVolumes(pod, map[string]core.PodVolume{"data": {ID: "v1", Leased: tt.leased}}); err != nil {
			t.Fatal(err)
		}
		put(t, s, pod, 0)
		claim := strings.Replace(dataClaim, "name: data", "name: data, annotations: {skein.dev/on-node-loss: copy-after=5m}", 1)
		done, err := s.Apply(t.Context(), admin, manifests(t, claim), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(done.Results[0].Warnings, "\n"); strings.Contains(got, "restarted") != tt.want {
			t.Errorf("%+v: got the warnings %q", tt, got)
		}
	}
}
