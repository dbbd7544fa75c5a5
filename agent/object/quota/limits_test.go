package quota

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// list returns a resource list with the given CPU and memory, omitting empty values.
func list(t *testing.T, cpu, memory string) corev1.ResourceList {
	t.Helper()
	out := corev1.ResourceList{}
	for name, text := range map[corev1.ResourceName]string{corev1.ResourceCPU: cpu, corev1.ResourceMemory: memory} {
		if text != "" {
			out[name] = resource.MustParse(text)
		}
	}
	return out
}

func limitRange(name string, l corev1.LimitRangeItem) *corev1.LimitRange {
	l.Type = corev1.LimitTypeContainer
	r := &corev1.LimitRange{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{l}}}
	r.Name = name
	defaultRange(r)
	return r
}

func formatResources(r *corev1.ResourceRequirements) string {
	show := func(l corev1.ResourceList) string { return fmt.Sprint(l.Cpu(), " ", l.Memory()) }
	return show(r.Requests) + ", at most " + show(r.Limits)
}

func TestSetLimits(t *testing.T) {
	half := limitRange("half", corev1.LimitRangeItem{Default: list(t, "", "512Mi"), DefaultRequest: list(t, "100m", "256Mi")})
	most := limitRange("most", corev1.LimitRangeItem{Max: list(t, "", "2Gi")})
	least := limitRange("least", corev1.LimitRangeItem{Min: list(t, "50m", "")})
	for name, tt := range map[string]struct {
		ranges   []*corev1.LimitRange
		declared corev1.ResourceRequirements
		want     string
	}{
		"nothing":                     {[]*corev1.LimitRange{half}, corev1.ResourceRequirements{}, "100m 256Mi, at most 0 512Mi"},
		"request above default limit": {[]*corev1.LimitRange{half}, corev1.ResourceRequirements{Requests: list(t, "", "1Gi")}, "100m 1Gi, at most 0 1Gi"},
		"limit below default request": {[]*corev1.LimitRange{half}, corev1.ResourceRequirements{Limits: list(t, "", "128Mi")}, "100m 128Mi, at most 0 128Mi"},
		"everything set":              {[]*corev1.LimitRange{half}, corev1.ResourceRequirements{Requests: list(t, "1", "1Gi"), Limits: list(t, "2", "2Gi")}, "1 1Gi, at most 2 2Gi"},
		"default from maximum":        {[]*corev1.LimitRange{most}, corev1.ResourceRequirements{}, "0 2Gi, at most 0 2Gi"},
		"default from minimum":        {[]*corev1.LimitRange{least}, corev1.ResourceRequirements{}, "50m 0, at most 0 0"},
		"first range wins":            {[]*corev1.LimitRange{half, most}, corev1.ResourceRequirements{}, "100m 256Mi, at most 0 512Mi"},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Resources: *tt.declared.DeepCopy()}}}}
			SetLimits(p, tt.ranges)
			if got := formatResources(&p.Spec.Containers[0].Resources); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
			first := p.DeepCopy()
			SetLimits(p, tt.ranges)
			if got := formatResources(&p.Spec.Containers[0].Resources); got != tt.want || p.Annotations[AnnotationLimits] != first.Annotations[AnnotationLimits] {
				t.Errorf("second call: got %s, want %s", got, tt.want)
			}
			SetLimits(p, nil)
			if got, declared := formatResources(&p.Spec.Containers[0].Resources), formatResources(&tt.declared); got != declared || p.Annotations[AnnotationLimits] != "" {
				t.Errorf("without LimitRanges: got %s, want %s", got, declared)
			}
		})
	}
}

func TestLimitedBy(t *testing.T) {
	p := &corev1.Pod{Spec: corev1.PodSpec{InitContainers: []corev1.Container{{Name: "first"}}, Containers: []corev1.Container{{Name: "web", Resources: corev1.ResourceRequirements{Requests: list(t, "", "1Gi")}}}}}
	SetLimits(p, []*corev1.LimitRange{limitRange("most", corev1.LimitRangeItem{Max: list(t, "", "2Gi")})})
	for key, want := range map[[2]string]string{{"first", "requests.memory"}: "most", {"web", "limits.memory"}: "most", {"web", "requests.memory"}: "", {"web", "limits.cpu"}: ""} {
		if got := LimitedBy(p, key[0], key[1]); got != want {
			t.Errorf("LimitedBy(%v) = %q, want %q", key, got, want)
		}
	}
}
