package networking

import (
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Endpoints is the predecessor of EndpointSlice and still appears in published manifests. The
// leader converts Endpoints to EndpointSlices, which the nodes use.
type (
	Endpoints       = corev1.Endpoints       //nolint:staticcheck // deprecated, but still supported
	endpointSubset  = corev1.EndpointSubset  //nolint:staticcheck // deprecated, but still supported
	endpointAddress = corev1.EndpointAddress //nolint:staticcheck // deprecated, but still supported
)

// EndpointsKind describes Endpoints, which users define for Services without a selector.
func EndpointsKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Endpoints", APIVersion: "v1", Plural: "endpoints", Short: "ep", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Spec Status PodTemplate Scale Health RestoreStatus",
		Fields: slices.Concat(
			[]schema.Rule{schema.Accept("subsets.ports.name", "subsets.ports.port", "subsets.ports.protocol", "subsets.ports.appProtocol")},
			schema.Within("subsets.addresses", addressRules), schema.Within("subsets.notReadyAddresses", addressRules),
		),
	}, kind.Parts[Endpoints]{
		Columns: endpointsColumns, Default: defaultEndpoints, Validate: validateEndpoints,
		Explain: func(e *kind.Explanation, o *Endpoints, facts kind.Facts) { explainEndpoints(e, o, facts) },
		Index:   func(e *Endpoints) []string { return podAddressIndex(e.Annotations) },
	})
}

var addressRules = []schema.Rule{schema.Accept("ip", "hostname"), schema.ClusterSets("nodeName", "targetRef")}

func defaultEndpoints(e *Endpoints) {
	for i := range e.Subsets {
		for j := range e.Subsets[i].Ports {
			if p := &e.Subsets[i].Ports[j]; p.Protocol == "" {
				p.Protocol = corev1.ProtocolTCP
			}
		}
	}
}

func validateEndpoints(p *schema.Problems, e *Endpoints) {
	total := 0
	for i := range e.Subsets {
		s := &e.Subsets[i]
		at := schema.Indexed("subsets", i)
		total += len(s.Addresses) + len(s.NotReadyAddresses)
		if len(s.Addresses)+len(s.NotReadyAddresses) == 0 {
			p.Add(at+".addresses", "is required")
		}
		for name, list := range map[string][]endpointAddress{".addresses": s.Addresses, ".notReadyAddresses": s.NotReadyAddresses} {
			for j := range list {
				at := schema.Indexed(at+name, j)
				checkAddress(p, list[j].IP, at+".ip")
				checkHostname(p, list[j].Hostname, at+".hostname")
			}
		}
		checkPorts(p, slicePorts(s), at+".ports", true)
	}
	if total > maxEndpoints {
		p.Add("subsets", "has %d addresses; the limit is %d", total, maxEndpoints)
	}
}

// slicePorts converts the ports of a subset to EndpointSlice ports.
func slicePorts(s *endpointSubset) []discoveryv1.EndpointPort {
	out := make([]discoveryv1.EndpointPort, len(s.Ports))
	for i := range s.Ports {
		p := &s.Ports[i]
		out[i] = discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: &p.Port, AppProtocol: p.AppProtocol}
	}
	return out
}

// perSlice is the maximum number of endpoints in a slice that mirrors Endpoints.
const perSlice = 100

// SlicesOf returns the EndpointSlices that mirror e, as in Kubernetes. The slices have labels,
// ports and addresses, but metadata.name is unset.
func SlicesOf(e *Endpoints) []*discoveryv1.EndpointSlice {
	if e.Labels[discoveryv1.LabelSkipMirror] == "true" {
		return nil
	}
	var out []*discoveryv1.EndpointSlice
	for i := range e.Subsets {
		s := &e.Subsets[i]
		var all []discoveryv1.Endpoint
		for _, group := range []struct {
			ready bool
			list  []endpointAddress
		}{{true, s.Addresses}, {false, s.NotReadyAddresses}} {
			for j := range group.list {
				endpoint := discoveryv1.Endpoint{
					Addresses: []string{group.list[j].IP}, Conditions: discoveryv1.EndpointConditions{Ready: &group.ready},
					NodeName: group.list[j].NodeName, TargetRef: group.list[j].TargetRef,
				}
				if name := group.list[j].Hostname; name != "" {
					endpoint.Hostname = &name
				}
				all = append(all, endpoint)
			}
		}
		for part := range slices.Chunk(all, perSlice) {
			slice := &discoveryv1.EndpointSlice{
				ObjectMeta:  metav1.ObjectMeta{Namespace: e.Namespace, Labels: inheritedLabels(e)},
				AddressType: discoveryv1.AddressTypeIPv4, Endpoints: part, Ports: slicePorts(s),
			}
			slice.Labels[discoveryv1.LabelManagedBy] = "endpointslicemirroring-controller.k8s.io"
			if pods := e.Annotations[AnnotationPodAddresses]; pods != "" {
				slice.Annotations = map[string]string{AnnotationPodAddresses: pods}
			}
			out = append(out, slice)
		}
	}
	return out
}

// EndpointsOf builds the Endpoints of a Service with a selector from its EndpointSlices, as
// Kubernetes would.
func EndpointsOf(s *corev1.Service, parts []*discoveryv1.EndpointSlice) *Endpoints {
	isTrue := true
	out := &Endpoints{ObjectMeta: metav1.ObjectMeta{
		Name: s.Name, Namespace: s.Namespace, UID: "endpoints-" + s.UID, CreationTimestamp: s.CreationTimestamp, Labels: maps.Clone(s.Labels),
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: s.Name, UID: s.UID, Controller: &isTrue, BlockOwnerDeletion: &isTrue}},
	}}
	for _, part := range parts {
		var subset endpointSubset
		for i := range part.Endpoints {
			e := &part.Endpoints[i]
			ready := e.Conditions.Ready == nil || *e.Conditions.Ready
			if len(e.Addresses) == 0 || !ready && e.Conditions.Terminating != nil && *e.Conditions.Terminating {
				continue
			}
			endpoint := endpointAddress{IP: e.Addresses[0], NodeName: e.NodeName, TargetRef: e.TargetRef}
			if e.Hostname != nil {
				endpoint.Hostname = *e.Hostname
			}
			if ready {
				subset.Addresses = append(subset.Addresses, endpoint)
			} else {
				subset.NotReadyAddresses = append(subset.NotReadyAddresses, endpoint)
			}
		}
		if len(subset.Addresses)+len(subset.NotReadyAddresses) == 0 {
			continue
		}
		for _, p := range part.Ports {
			port := corev1.EndpointPort{AppProtocol: p.AppProtocol, Protocol: corev1.ProtocolTCP}
			if p.Name != nil {
				port.Name = *p.Name
			}
			if p.Port != nil {
				port.Port = *p.Port
			}
			if p.Protocol != nil {
				port.Protocol = *p.Protocol
			}
			subset.Ports = append(subset.Ports, port)
		}
		out.Subsets = append(out.Subsets, subset)
	}
	return out
}

var endpointsColumns = []kind.ColumnOf[Endpoints]{
	kind.NameColumn[Endpoints](),
	{Name: "Endpoints", Cell: func(e *Endpoints, _ *kind.TableOptions) string {
		var out []string
		for i := range e.Subsets {
			for _, a := range e.Subsets[i].Addresses {
				for _, p := range e.Subsets[i].Ports {
					out = append(out, net.JoinHostPort(a.IP, strconv.Itoa(int(p.Port))))
				}
				if len(e.Subsets[i].Ports) == 0 {
					out = append(out, a.IP)
				}
			}
		}
		return kind.OrNone(abbreviateList(out))
	}},
	kind.AgeColumn[Endpoints](),
}

// podAddressIndex returns the index strings for the Pod addresses in annotations.
func podAddressIndex(annotations map[string]string) []string {
	var out []string
	for _, a := range PodAddresses(annotations) {
		out = append(out, kind.IndexAddress+a)
	}
	return out
}

// SetPodAddresses stores the list that PodAddresses returns.
func SetPodAddresses(obj kind.Object, list []string) {
	annotations := maps.Clone(obj.GetAnnotations())
	delete(annotations, AnnotationPodAddresses)
	if len(list) > 0 {
		if annotations == nil {
			annotations = map[string]string{}
		}
		annotations[AnnotationPodAddresses] = strings.Join(list, ",")
	}
	obj.SetAnnotations(annotations)
}

// PodAddresses returns the Pod addresses that user-defined endpoints are allowed to contain.
func PodAddresses(annotations map[string]string) []string {
	return strings.FieldsFunc(annotations[AnnotationPodAddresses], func(r rune) bool { return r == ',' })
}
