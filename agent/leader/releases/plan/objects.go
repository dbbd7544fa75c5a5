package plan

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// Objects holds objects of one project. Secrets are not encrypted.
type Objects []object.Object

// Workloads returns the objects that have Pods.
func (list Objects) Workloads() Objects {
	return slices.DeleteFunc(slices.Clone(list), func(obj object.Object) bool { return !isWorkload(obj) })
}

// Find returns an object, or nil.
func (list Objects) Find(ref release.Ref) object.Object {
	for _, obj := range list {
		if obj.GetName() == ref.Name && object.KindOf(obj).Name == ref.Kind {
			return obj
		}
	}
	return nil
}

// WorkloadOf returns the workload of a service, or nil.
func (list Objects) WorkloadOf(service string) object.Object {
	for _, obj := range list {
		if ServiceOf(obj) == service && isWorkload(obj) {
			return obj
		}
	}
	return nil
}

// RefOf returns the reference to an object.
func RefOf(obj object.Object) release.Ref {
	return release.Ref{Kind: object.KindOf(obj).Name, Name: obj.GetName()}
}

// ServiceOf returns the service that an object's label names, or "".
func ServiceOf(obj object.Object) string { return obj.GetLabels()[release.LabelService] }

// ownerOf returns the service with which an object changes, or "".
func ownerOf(obj object.Object) string {
	if policy, ok := obj.(*networkingv1.NetworkPolicy); ok {
		return policy.Spec.PodSelector.MatchLabels[release.LabelService]
	}
	return ServiceOf(obj)
}

func isWorkload(obj object.Object) bool { return object.KindOf(obj).PodTemplate != nil }

func isConfig(ref release.Ref) bool {
	return ref.Kind == object.KindSecret || ref.Kind == object.KindConfigMap
}

// HasEnded reports whether an object is a Job that has completed or failed.
func HasEnded(obj object.Object) bool {
	kind := object.KindOf(obj)
	return kind.Name == object.KindJob && kind.Ended(obj)
}

// ProgramOf identifies the template of a workload, apart from restarts.
func ProgramOf(workload object.Object) string {
	if object.KindOf(workload).Name == object.KindJob {
		return workload.GetName() // its template is immutable, and contains its UID
	}

	template, _ := object.PodTemplateOf(workload)
	return object.ProgramHash(template)
}

// ConfigOf returns the Secrets and ConfigMaps that a workload reads.
func ConfigOf(workload object.Object) (refs []release.Ref) {
	template, _ := object.PodTemplateOf(workload)
	podspec.EachConfig(template.Spec, func(kind string, name *string, _ *bool) {
		refs = append(refs, release.Ref{Kind: kind, Name: *name})
	})
	return refs
}

// ImagesOf returns the images of a workload or a Revision by container, with their digests.
func ImagesOf(workload object.Object) map[string]string {
	template, _ := object.PodTemplateOf(workload)
	digests := object.DigestsByReference(template.Meta.Annotations)

	images := map[string]string{}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		images[c.Name] = c.Image
		if digest := digests[c.Image]; digest != "" && !strings.Contains(c.Image, "@") {
			images[c.Name] += "@" + digest
		}
	}
	return images
}

func imageChanges(before, after map[string]string) (changes []release.ImageChange) {
	for _, container := range slices.Sorted(maps.Keys(after)) {
		change := release.ImageChange{From: before[container], To: after[container]}
		if change.From != "" && change.From != change.To && !slices.Contains(changes, change) {
			changes = append(changes, change)
		}
	}
	return changes
}

// writableVolumes returns the claims and host paths that a workload writes to. workload may be nil.
func writableVolumes(workload object.Object) []string {
	if workload == nil {
		return nil
	}

	mounts := object.MountsOf(nil, workload)
	return append(mounts.WritableClaims(), mounts.WritableHostPaths()...)
}

func mountsClaim(workload object.Object, claim string) bool {
	_, ok := object.MountsOf(nil, workload).Claims[claim]
	return ok
}

func usesHostPorts(workload object.Object) bool {
	template, _ := object.PodTemplateOf(workload)
	for _, c := range template.Spec.Containers {
		if slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 }) {
			return true
		}
	}
	return template.Spec.HostNetwork
}

// exclusivePorts returns the published ports of a Service, or the routes of an Ingress.
func exclusivePorts(obj object.Object) (ports []string) {
	switch obj := obj.(type) {
	case *corev1.Service:
		for _, p := range obj.Spec.Ports {
			if obj.Spec.Type == corev1.ServiceTypeLoadBalancer {
				ports = append(ports, fmt.Sprint(p.Port, "/", p.Protocol))
			}
		}
	case *networkingv1.Ingress:
		for _, rule := range obj.Spec.Rules {
			for _, route := range cmp.Or(rule.HTTP, &networkingv1.HTTPIngressRuleValue{}).Paths {
				ports = append(ports, rule.Host+route.Path)
			}
		}
	}
	return ports
}

// FileOf returns a pending edit of the local file or directory that a claim stores.
func FileOf(claim object.Object) release.File {
	kind, name, _ := strings.Cut(claim.GetAnnotations()[release.AnnotationSource], ":")
	switch {
	case name == "":
		name = "persistentvolumeclaim/" + claim.GetName()
	case name != "." && !path.IsAbs(name) && !strings.HasPrefix(name, ".."):
		name = "./" + name
	}
	return release.File{Claim: claim.GetName(), Path: name, Single: kind == "file", State: release.FilePending}
}

// HasChange reports whether a list changes an object.
func HasChange(list []release.Change, ref release.Ref) bool {
	return slices.ContainsFunc(list, func(c release.Change) bool { return c.Ref == ref })
}

// IsRecord reports whether an object only records the inputs of an apply. The Namespace has the
// location of the files, which differs between checkouts. If a stored variable affects a service,
// another object changes too.
func IsRecord(obj object.Object) bool {
	return object.KindOf(obj).Name == object.KindNamespace || obj.GetLabels()[release.LabelEnv] == release.EnvRecord
}
