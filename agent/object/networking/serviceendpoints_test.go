package networking

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

func TestCombineSlicesTruncates(t *testing.T) {
	t.Parallel()
	slice := &discoveryv1.EndpointSlice{
		Ports:     []discoveryv1.EndpointPort{{Port: new(int32(80))}},
		Endpoints: slices.Repeat([]discoveryv1.Endpoint{{Addresses: []string{"10.64.0.1"}}}, 100),
	}
	for count, want := range map[int]string{10: "", 11: "truncated"} {
		e := CombineSlices(&corev1.Service{}, slices.Repeat([]*discoveryv1.EndpointSlice{slice}, count))
		if got := e.Annotations[corev1.EndpointsOverCapacity]; got != want || len(e.Subsets) != 1 || len(e.Subsets[0].Addresses) != maxEndpoints {
			t.Errorf("%d slices: got %d subsets and the annotation %q, want one full subset and %q", count, len(e.Subsets), got, want)
		}
	}
}
