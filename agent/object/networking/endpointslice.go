package networking

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// LabelServiceName holds the name of the Service that an EndpointSlice belongs to.
const LabelServiceName = "kubernetes.io/service-name"

// SliceLabels returns the labels of the EndpointSlices of a Service with a selector. As in
// Kubernetes, they include the Service's own labels, by which controllers filter their caches.
func SliceLabels(s *corev1.Service) map[string]string {
	labels := inheritedLabels(s)
	delete(labels, discoveryv1.LabelManagedBy) // the Kubernetes API adds it
	delete(labels, corev1.IsHeadlessService)
	if s.Spec.ClusterIP == corev1.ClusterIPNone {
		labels[corev1.IsHeadlessService] = ""
	}
	return labels
}

// inheritedLabels returns the labels of a Service or its Endpoints, and the Service's name.
func inheritedLabels(from metav1.Object) map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, from.GetLabels())
	labels[LabelServiceName] = from.GetName()
	return labels
}

// EndpointSliceKind describes EndpointSlices. The cluster creates them for Services with a
// selector, and users define them for other Services.
func EndpointSliceKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "EndpointSlice", APIVersion: "discovery.k8s.io/v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Spec Status PodTemplate Scale Health RestoreStatus", Fields: sliceRules,
	}, kind.Parts[discoveryv1.EndpointSlice]{
		Columns: sliceColumns, Default: defaultSlice, Validate: validateSlice,
		Explain: func(e *kind.Explanation, s *discoveryv1.EndpointSlice, facts kind.Facts) {
			explainEndpoints(e, s, facts)
		},
		Index: func(s *discoveryv1.EndpointSlice) []string {
			if !UserDefined(s) {
				return nil
			}
			return podAddressIndex(s.Annotations)
		},
	})
}

var sliceColumns = []kind.ColumnOf[discoveryv1.EndpointSlice]{
	kind.NameColumn[discoveryv1.EndpointSlice](),
	{Name: "AddressType", Cell: func(s *discoveryv1.EndpointSlice, _ *kind.TableOptions) string { return string(s.AddressType) }},
	{Name: "Ports", Cell: func(s *discoveryv1.EndpointSlice, _ *kind.TableOptions) string {
		var out []string
		for _, p := range s.Ports {
			if p.Port != nil {
				out = append(out, strconv.Itoa(int(*p.Port)))
			}
		}
		return kind.OrNone(abbreviateList(slices.Compact(out)))
	}},
	{Name: "Endpoints", Cell: func(s *discoveryv1.EndpointSlice, _ *kind.TableOptions) string {
		var out []string
		for _, e := range s.Endpoints {
			out = append(out, e.Addresses...)
		}
		return kind.OrNone(abbreviateList(out))
	}},
	kind.AgeColumn[discoveryv1.EndpointSlice](),
}

// abbreviateList lists the first three items and counts the rest, as kubectl does.
func abbreviateList(list []string) string {
	if len(list) > 3 {
		return strings.Join(list[:3], ",") + fmt.Sprintf(" + %d more...", len(list)-3)
	}
	return strings.Join(list, ",")
}
