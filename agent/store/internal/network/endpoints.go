package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// CheckManualEndpoints rejects user-written endpoints that point to the cluster's own addresses or
// belong to a Service with a selector. before is nil for a new object.
func (ru *Rules) CheckManualEndpoints(obj object.Object, before *state.Row) error {
	if before != nil {
		if err := ru.CheckNotGenerated(before); err != nil {
			return err
		}
	}
	markUserDefined(obj)
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok && !networking.UserDefined(slice) {
		return reject.WithField("metadata.ownerReferences", reject.Errorf(reject.Refused, "remove controller: true from the owner reference",
			"endpointslice/%s: only the cluster creates slices whose controller is a %s%s", slice.Name, object.BuiltinController(slice).Kind, reject.NothingChanged))
	}
	service, addrs := networking.UserDefinedAddresses(obj)
	if service == "" {
		return nil
	}
	key := object.KeyOf(obj)
	headless := false
	if row, exists := ru.Rows().Get(state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: service}); exists {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		if len(svc.Spec.Selector) > 0 {
			return reject.Errorf(reject.Refused, "omit this object, or remove the Service's selector",
				"%s/%s: service %q has a selector, so the cluster manages its endpoints%s", describe.Singular(key), key.Name, service, reject.NothingChanged)
		}
		headless = svc.Spec.ClusterIP == corev1.ClusterIPNone
	}
	owners, primary, err := ru.addressOwners()
	if err != nil {
		return err
	}
	// Operators list the nodes in a headless Service so that Prometheus can discover them. No
	// traffic is forwarded to a node's advertised address, because each node drops such endpoints.
	if headless {
		for _, a := range primary {
			delete(owners, a)
		}
	}
	pods, err := ru.podAddresses(key.Namespace, addrs)
	if err != nil {
		return err
	}
	var problems []string
	for _, text := range addrs {
		a, err := netip.ParseAddr(text)
		switch {
		case err != nil: // reported by validation
		case owners[a] != "":
			problems = append(problems, text+" belongs to "+owners[a])
		case ru.Ranges.Pods().Contains(a) && !slices.Contains(pods, text):
			problems = append(problems, text+" is in the Pod CIDR, but no Pod in namespace "+key.Namespace+" has that address")
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return reject.Errorf(reject.Refused, "use addresses outside the cluster; to reach Pods, use a Service with a selector",
		"%s/%s cannot use these addresses: %s%s", describe.Singular(key), key.Name, describe.Few(problems), reject.NothingChanged)
}

// markUserDefined annotates a client's EndpointSlice if its controller is a Service.
func markUserDefined(obj object.Object) {
	slice, ok := obj.(*discoveryv1.EndpointSlice)
	if ok && networking.Selected(slice) {
		slice.Annotations = maps.Clone(slice.Annotations)
		metav1.SetMetaDataAnnotation(&slice.ObjectMeta, networking.AnnotationUserDefined, "true")
	}
}

// WarnUnusedEndpoints warns about user-written endpoints whose Service does not exist.
func (ru *Rules) WarnUnusedEndpoints(set *request.Set, i int) ([]string, error) {
	obj := set.Out.Objects[i]
	service, _ := networking.UserDefinedAddresses(obj)
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok && slice.Labels[object.LabelServiceName] == "" {
		return []string{fmt.Sprintf("endpointslice %q has no effect until the label %s names its Service", slice.Name, object.LabelServiceName)}, nil
	}
	key := state.Key{Kind: object.KindService, Namespace: obj.GetNamespace(), Name: service}
	if _, exists := ru.Rows().Get(key); service == "" || exists || set.Contains(key) || set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return []string{fmt.Sprintf("%s %q has no effect until a Service %q without a selector exists", object.KindOf(obj).Singular, obj.GetName(), service)}, nil
}

// CheckNotGenerated rejects changing or deleting an EndpointSlice that the cluster generates.
func (ru *Rules) CheckNotGenerated(row *state.Row) error {
	if row.Key.Kind != object.KindEndpointSlice {
		return nil
	}
	slice, err := object.Decode[discoveryv1.EndpointSlice](row)
	if err != nil {
		return err
	}
	if networking.UserDefined(slice) {
		return nil
	}
	owner := object.BuiltinController(slice)
	return reject.Errorf(reject.MethodNotAllowed, "change "+strings.ToLower(owner.Kind)+"/"+owner.Name+" instead", "endpointslice %q is generated from %s/%s%s", slice.Name, strings.ToLower(owner.Kind), owner.Name, reject.NothingChanged)
}

// addressOwners maps the addresses of nodes and AddressPools to a description of their owner. It
// also returns the advertised address of each node.
func (ru *Rules) addressOwners() (out map[netip.Addr]string, primary []netip.Addr, err error) {
	out = map[netip.Addr]string{}
	for _, row := range ru.Rows().List(object.KindAddressPool, "", "") {
		pool, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return nil, nil, err
		}
		for _, a := range networking.PoolAddresses(pool) {
			out[a] = "addresspool/" + pool.Name
		}
	}
	for _, row := range ru.Rows().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, nil, err
		}
		if at, err := netip.ParseAddrPort(node.Annotations[object.AnnotationAdvertise]); err == nil {
			primary = append(primary, at.Addr().Unmap())
		}
		out[networking.NodeIP(node)] = "node " + node.Name
		for _, item := range node.Status.Addresses {
			if a, err := netip.ParseAddr(item.Address); err == nil && item.Type != networking.AddressReturn {
				out[a] = "node " + node.Name
			}
		}
	}
	return out, primary, nil
}

// podAddresses returns the addresses in candidates that Pods in the namespace use.
func (ru *Rules) podAddresses(namespace string, candidates []string) ([]string, error) {
	if !slices.ContainsFunc(candidates, func(text string) bool {
		a, err := netip.ParseAddr(text)
		return err == nil && ru.Ranges.Pods().Contains(a)
	}) {
		return nil, nil
	}
	var out []string
	for _, row := range ru.Rows().List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if slices.Contains(candidates, pod.Status.PodIP) && !pod.Spec.HostNetwork && !core.PodFinished(pod) {
			out = append(out, pod.Status.PodIP)
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// NotePodAddresses annotates user-written endpoints with those of their addresses that belong to
// Pods in the same namespace. The leader removes entries that become stale.
func (ru *Rules) NotePodAddresses(obj object.Object) error {
	markUserDefined(obj) // a restore skips CheckManualEndpoints
	service, addrs := networking.UserDefinedAddresses(obj)
	if service == "" {
		return nil
	}
	pods, err := ru.podAddresses(obj.GetNamespace(), addrs)
	if err == nil {
		networking.SetPodAddresses(obj, pods)
	}
	return err
}
