package podspec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestReserved(t *testing.T) {
	cpu := func(milli int64) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: *resource.NewMilliQuantity(milli, resource.DecimalSI)}
	}
	for name, tt := range map[string]struct {
		desired, allocated, actual, want int64
		infeasibleAt                     int64 // generation
	}{
		"increase is pending":      {desired: 500, allocated: 100, actual: 100, want: 500},
		"decrease is pending":      {desired: 100, allocated: 500, actual: 500, want: 500},
		"decrease is in progress":  {desired: 100, allocated: 100, actual: 500, want: 500},
		"infeasible":               {desired: 9000, allocated: 100, actual: 100, want: 100, infeasibleAt: 3},
		"earlier one was too much": {desired: 500, allocated: 100, actual: 100, want: 500, infeasibleAt: 2},
	} {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Resources: corev1.ResourceRequirements{Requests: cpu(tt.desired)}}}}}
		p.Generation = 3
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", AllocatedResources: cpu(tt.allocated), Resources: &corev1.ResourceRequirements{Requests: cpu(tt.actual)}}}
		if tt.infeasibleAt > 0 {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Reason: corev1.PodReasonInfeasible, ObservedGeneration: tt.infeasibleAt}}
		}
		if got := Requests(Reserved(p)).CPU; got != tt.want || Requests(&p.Spec).CPU != tt.desired {
			t.Errorf("%s: reserved %dm and desired %dm, want %dm and %dm", name, got, Requests(&p.Spec).CPU, tt.want, tt.desired)
		}
	}
}

// Earlier releases dropped resizePolicy, so it must not change the hash of a template.
func TestResizePolicyIsLeftOutOfHash(t *testing.T) {
	policy := []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceCPU, RestartPolicy: corev1.RestartContainer}}
	original := corev1.PodSpec{Containers: []corev1.Container{{Name: "c", ResizePolicy: policy}}}
	spec := original
	ignored := IgnoredOf(nil, &original)
	ClearIgnored(nil, &spec)
	if spec.Containers[0].ResizePolicy != nil || original.Containers[0].ResizePolicy == nil {
		t.Errorf("after ClearIgnored: copy = %v, original = %v; want a policy only in the original", spec.Containers, original.Containers)
	}

	ignored.Set(nil, &spec)
	if !RestartsOnResize(&spec.Containers[0], corev1.ResourceCPU) {
		t.Errorf("after Set: containers = %v, want the policy", spec.Containers)
	}
}
