package containerspec

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

func specWithSettings(t *testing.T, settings string) (*corev1.Pod, container.Spec) {
	t.Helper()
	pod := podWith(corev1.Container{Name: "web", Command: []string{"run"}})
	pod.Annotations = map[string]string{podspec.AnnotationSettings + "web": settings, podspec.AnnotationSettings + "other": "pids=1"}
	spec, err := ContainerSpec(pod, &pod.Spec.Containers[0], image.Config{}, NodeContext{})
	if err != nil {
		t.Fatal(err)
	}
	return pod, spec
}

func TestSettingsReachTheContainer(t *testing.T) {
	t.Parallel()
	_, spec := specWithSettings(t, "pids=100 cpuset=1 oom-score-adj=-1000 umask=077 log-bytes=65536 group=video")
	got := []any{spec.Resources, spec.Umask, spec.LogLimit, spec.GroupNames}
	want := []any{container.Resources{PIDs: 100, CPUSet: "1", OOMScoreAdj: oomGuaranteed}, new(uint32(0o77)), int64(65536), []string{"video"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRaisedLimitsNeedTheNamespacesPermission(t *testing.T) {
	t.Parallel()
	for settings, raised := range map[string]bool{"pids=4096 oom-score-adj=0": false, "pids=4097": true, "oom-score-adj=-1": true} {
		pod, spec := specWithSettings(t, settings)
		if got := object.PrivilegesOf(pod); (len(got) > 0) != raised {
			t.Errorf("%s: privileges = %v, want some only if the settings raise a limit", settings, got)
		}
		if err := Permit("shop", spec); (err != nil) != raised {
			t.Errorf("%s: Permit = %v, want an error only if the settings raise a limit", settings, err)
		}
		spec.Security.Allowed.Capabilities = []string{"SYS_RESOURCE"}
		if err := Permit("shop", spec); err != nil {
			t.Errorf("%s: Permit with SYS_RESOURCE = %v, want nil", settings, err)
		}
	}
}
