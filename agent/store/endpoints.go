package store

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
	"github.com/skein-dev/skein/consensus/state"
)

// checkManualEndpoints rejects user-written endpoints that point to the cluster's own addresses or
// belong to a Service with a selector. before is nil for a new object.
func (s *Store) checkManualEndpoints(obj object.Object, before *state.Row) error {
	if before != nil {
		if err := s.checkNotGenerated(before); err != nil {
			return err
		}
	}
	markUserDefined(obj)
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok && !networking.UserDefined(slice) {
		return withField("metadata.ownerReferences", errorf(Refused, "remove controller: true from the owner reference",
			"endpointslice/%s: only the cluster creates slices whose controller is a %s%s", slice.Name, object.BuiltinController(slice).Kind, nothingChanged))
	}
	service, addrs := networking.UserDefinedAddresses(obj)
	if service == "" {
		return nil
	}
	key := object.KeyOf(obj)
	headless := false
	if row, exists := s.state().Get(state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: service}); exists {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		if len(svc.Spec.Selector) > 0 {
			return errorf(Refused, "omit this object, or remove the Service's selector",
				"%s/%s: service %q has a selector, so the cluster manages its endpoints%s", singular(key), key.Name, service, nothingChanged)
		}
		headless = svc.Spec.ClusterIP == corev1.ClusterIPNone
	}
	owners, primary, err := s.addressOwners()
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
	pods, err := s.podAddresses(key.Namespace, addrs)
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
		case s.cfg.Ranges.Pods().Contains(a) && !slices.Contains(pods, text):
			problems = append(problems, text+" is in the Pod CIDR, but no Pod in namespace "+key.Namespace+" has that address")
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return errorf(Refused, "use addresses outside the cluster; to reach Pods, use a Service with a selector",
		"%s/%s cannot use these addresses: %s%s", singular(key), key.Name, joinFew(problems), nothingChanged)
}

// markUserDefined annotates a client's EndpointSlice if its controller is a Service.
func markUserDefined(obj object.Object) {
	slice, ok := obj.(*discoveryv1.EndpointSlice)
	if ok && networking.Selected(slice) {
		slice.Annotations = maps.Clone(slice.Annotations)
		metav1.SetMetaDataAnnotation(&slice.ObjectMeta, networking.AnnotationUserDefined, "true")
	}
}

// warnUnusedEndpoints warns about user-written endpoints whose Service does not exist.
func (s *Store) warnUnusedEndpoints(set *changeSet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	service, _ := networking.UserDefinedAddresses(obj)
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok && slice.Labels[object.LabelServiceName] == "" {
		return []string{fmt.Sprintf("endpointslice %q has no effect until the label %s names its Service", slice.Name, object.LabelServiceName)}, nil
	}
	key := state.Key{Kind: object.KindService, Namespace: obj.GetNamespace(), Name: service}
	if _, exists := s.state().Get(key); service == "" || exists || set.contains(key) || set.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return []string{fmt.Sprintf("%s %q has no effect until a Service %q without a selector exists", object.KindOf(obj).Singular, obj.GetName(), service)}, nil
}

// checkNotGenerated rejects changing or deleting an EndpointSlice that the cluster generates.
func (s *Store) checkNotGenerated(row *state.Row) error {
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
	return errorf(MethodNotAllowed, "change "+strings.ToLower(owner.Kind)+"/"+owner.Name+" instead", "endpointslice %q is generated from %s/%s%s", slice.Name, strings.ToLower(owner.Kind), owner.Name, nothingChanged)
}

// addressOwners maps the addresses of nodes and AddressPools to a description of their owner. It
// also returns the advertised address of each node.
func (s *Store) addressOwners() (out map[netip.Addr]string, primary []netip.Addr, err error) {
	out = map[netip.Addr]string{}
	for _, row := range s.state().List(object.KindAddressPool, "", "") {
		pool, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return nil, nil, err
		}
		for _, a := range networking.PoolAddresses(pool) {
			out[a] = "addresspool/" + pool.Name
		}
	}
	for _, row := range s.state().List(object.KindNode, "", "") {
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
func (s *Store) podAddresses(namespace string, candidates []string) ([]string, error) {
	if !slices.ContainsFunc(candidates, func(text string) bool {
		a, err := netip.ParseAddr(text)
		return err == nil && s.cfg.Ranges.Pods().Contains(a)
	}) {
		return nil, nil
	}
	var out []string
	for _, row := range s.state().List(object.KindPod, namespace, "") {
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

// notePodAddresses annotates user-written endpoints with those of their addresses that belong to
// Pods in the same namespace. The leader removes entries that become stale.
func (s *Store) notePodAddresses(obj object.Object) error {
	markUserDefined(obj) // a restore skips checkManualEndpoints
	service, addrs := networking.UserDefinedAddresses(obj)
	if service == "" {
		return nil
	}
	pods, err := s.podAddresses(obj.GetNamespace(), addrs)
	if err == nil {
		networking.SetPodAddresses(obj, pods)
	}
	return err
}

// selectedEndpoints returns the Endpoints of all Services that have a selector, or only of the
// named Service. Kubernetes stores both Endpoints and EndpointSlices. skein derives the Endpoints
// from the slices on each read.
func (s *Store) selectedEndpoints(namespace, name string) (out []*state.Row) {
	v := s.state()
	services := v.List(object.KindService, namespace, "")
	if name != "" {
		services = nil
		if row, exists := v.Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name}); exists {
			services = []*state.Row{row}
		}
	}
	for _, row := range services {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil || len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		if _, stored := v.Get(state.Key{Kind: object.KindEndpoints, Namespace: svc.Namespace, Name: svc.Name}); stored {
			continue // written before the Service had a selector
		}
		version := row.Version
		var parts []*discoveryv1.EndpointSlice
		for _, item := range v.List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
			if slice, err := object.Decode[discoveryv1.EndpointSlice](item); err == nil && networking.Selected(slice) {
				parts = append(parts, slice)
				version = max(version, item.Version)
			}
		}
		if enc, err := object.Encode(networking.EndpointsOf(svc, parts)); err == nil {
			derived := state.RowOf(enc)
			derived.Version = version
			out = append(out, derived)
		}
	}
	return out
}

// Read is like Get, but also returns Endpoints that are derived from EndpointSlices, and the
// built-in StorageClass.
func (s *Store) Read(kind object.Kind, namespace, name, displayName string) (row *state.Row, err error) {
	if row, err = s.Get(kind, namespace, name, displayName); err != nil && kind.Name == object.KindEndpoints {
		if derived := s.selectedEndpoints(namespace, name); len(derived) > 0 {
			return derived[0], nil
		}
	}
	if err != nil && kind.Name == object.KindStorageClass && name != "" {
		if builtin := s.builtinStorageClass(name); len(builtin) > 0 {
			return builtin[0], nil
		}
	}
	return row, err
}
