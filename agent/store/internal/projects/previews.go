package projects

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

const overrideHint = "change it for the copy, with a variable or a second Compose file"

// ConcernsCopies reports whether CheckCopy applies to a kind.
func ConcernsCopies(k *object.Kind) bool {
	return lookup.RunsOrRoutes(k.Name) || k.Name == object.KindNamespace || k.Name == object.KindPersistentVolumeClaim
}

// CheckCopy rejects the objects with which a copy could affect its source or other projects.
func (ru *Rules) CheckCopy(w *request.Write) error {
	if w.Key.Kind == object.KindNamespace {
		// The removal of a copy finds its volumes and images by the namespace's name.
		if _, exists := ru.Rows().Get(object.ProjectCopyKey(w.Key.Name)); exists && w.Before == nil {
			return CopyEndedError(w.Key.Name)
		}
		return nil
	}

	record, _, err := object.ProjectCopyOf(ru.Rows(), w.Key.Namespace)
	if err != nil {
		return err
	}
	if record != nil && record.Expired && w.Before == nil {
		return CopyEndedError(record.Name)
	}
	if planned := w.Set.Apply.Copy; w.Set.DryRun && planned.Source != "" && planned.Project == w.Key.Namespace {
		record = &cluster.ProjectCopy{Source: planned.Source}
	}
	if record == nil || w.By.Exempt(request.RulePolicies) {
		return nil
	}

	switch next := w.Next.(type) {
	case *networkingv1.Ingress:
		return ru.checkCopyHosts(next, record)
	case *corev1.PersistentVolumeClaim:
		return checkCopyClaim(w, next)
	case *corev1.Service:
		if !networking.ComposePorts(next) {
			return nil // it may have an address of its own
		}
		return ru.checkCopyPorts(w, record)
	}

	if err := checkCopyPod(w, record); err != nil {
		return err
	}

	return ru.checkCopyPorts(w, record)
}

func copyRefusal(key state.Key, hint, what string) error {
	return reject.Errorf(reject.Refused, hint, "%s/%s: project %s is a copy, and cannot use %s%s", describe.Singular(key), key.Name, key.Namespace, what, reject.NothingChanged)
}

// checkCopyClaim rejects a claim for a volume that was created manually, which may be the source's.
func checkCopyClaim(w *request.Write, claim *corev1.PersistentVolumeClaim) error {
	if w.Before != nil || claim.Spec.VolumeName == "" || storage.Provisioned(claim.Spec.VolumeName) {
		return nil
	}

	return copyRefusal(w.Key, overrideHint, "an NFS share or another volume that skein does not manage")
}

// checkCopyPod rejects Pods that could bypass the isolation, or would start without the source's data.
func checkCopyPod(w *request.Write, record *cluster.ProjectCopy) error {
	template, _ := object.PodTemplateOf(w.Next)
	spec := template.Spec

	if spec.HostNetwork {
		return copyRefusal(w.Key, overrideHint, "the host's network")
	}
	for _, privilege := range object.PrivilegesOf(w.Next) {
		if privilege.Policy == object.AnnotationPrivileged {
			return copyRefusal(w.Key, overrideHint, "privileged containers or the host's processes")
		}
	}
	for i := range spec.Volumes {
		v := &spec.Volumes[i]
		if v.HostPath != nil && mountsWritable(spec, v.Name) {
			return copyRefusal(w.Key, "mount it read-only, or "+overrideHint, "the host path "+v.HostPath.Path+" for writing")
		}
		if v.NFS != nil && !v.NFS.ReadOnly && mountsWritable(spec, v.Name) {
			return copyRefusal(w.Key, "mount it read-only, or "+overrideHint, "an NFS share for writing")
		}
	}

	var known []string
	if w.Old != nil {
		old, _ := object.PodTemplateOf(w.Old)
		known = podspec.Claims(old.Spec)
	}
	for _, claim := range podspec.Claims(spec) {
		if slices.Contains(record.Unfilled, claim) && !slices.Contains(known, claim) {
			return reject.Errorf(reject.Refused, "apply the project again with --data-from "+record.Source,
				"persistentvolumeclaim %q has not received the data of %s yet%s", claim, record.Source, reject.NothingChanged)
		}
	}

	return nil
}

func mountsWritable(spec *corev1.PodSpec, volume string) bool {
	writes := func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly }
	containers := slices.Concat(spec.InitContainers, spec.Containers, podspec.EphemeralContainers(spec))

	return slices.ContainsFunc(containers, func(c corev1.Container) bool { return slices.ContainsFunc(c.VolumeMounts, writes) })
}

// checkCopyHosts rejects a new host name that another namespace has. Otherwise the copy would take
// the name over as soon as that namespace's Ingress is deleted.
func (ru *Rules) checkCopyHosts(ing *networkingv1.Ingress, record *cluster.ProjectCopy) error {
	key := object.KeyOf(ing)
	stored := ru.Network.Resolver(nil)
	_, known := stored.Ingress(key)
	_, hosts := ru.Network.Resolver(nil).Assume(ing).Ingress(key)

	owners := map[string]string{}
	for _, row := range ru.Rows().List(object.KindIngress, "", "") {
		if row.Key.Namespace == key.Namespace {
			continue
		}
		_, taken := stored.Ingress(row.Key)
		for _, host := range taken {
			owners[host.Name] = row.Key.Namespace
		}
	}

	for _, host := range hosts {
		owner := owners[host.Name]
		if owner == "" || slices.ContainsFunc(known, func(h ingress.Host) bool { return h.Name == host.Name }) {
			continue
		}
		if owner != record.Source {
			owner = "another project"
		}

		return copyRefusal(key, "give the copy its own host name, for example with the label skein.dev/host: ${HOST}",
			route.HostText(host.Name)+", which belongs to "+owner)
	}

	return nil
}

// checkCopyPorts rejects a new port that the source publishes. Even on another node, a copy's host
// port would keep the source's Pod from moving there.
func (ru *Rules) checkCopyPorts(w *request.Write, record *cluster.ProjectCopy) error {
	known := portsOnNodes(w.Old)
	ports := slices.DeleteFunc(portsOnNodes(w.Next), func(port string) bool { return slices.Contains(known, port) })
	if len(ports) == 0 {
		return nil
	}

	for _, row := range ru.Rows().List(state.AllKinds, record.Source, "") {
		if !lookup.RunsOrRoutes(row.Key.Kind) || row.Key.Kind == object.KindRevision {
			continue
		}

		obj, err := object.DecodeAny(row)
		if err != nil {
			return err
		}
		for _, port := range portsOnNodes(obj) {
			if slices.Contains(ports, port) {
				return copyRefusal(w.Key, `publish another port, as in "${PORT}:80", or none: a host name needs no port`,
					"port "+port+", which "+record.Source+" publishes")
			}
		}
	}

	return nil
}

// portsOnNodes returns the ports that an object publishes, as NUMBER/PROTOCOL. obj may be nil.
func portsOnNodes(obj object.Object) (ports []string) {
	if obj == nil {
		return nil
	}

	if svc, ok := obj.(*corev1.Service); ok && svc.Spec.Type == corev1.ServiceTypeLoadBalancer {
		for i := range svc.Spec.Ports {
			ports = append(ports, fmt.Sprintf("%d/%s", svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol))
		}
	}

	if template, ok := object.PodTemplateOf(obj); ok {
		containers := slices.Concat(template.Spec.InitContainers, template.Spec.Containers)
		for i := range containers {
			for _, port := range containers[i].Ports {
				if port.HostPort != 0 {
					ports = append(ports, fmt.Sprintf("%d/%s", port.HostPort, port.Protocol))
				}
			}
		}
	}

	return ports
}

// CopyEndedError returns the error for a write to a copy that is being removed.
func CopyEndedError(project string) error {
	return reject.Errorf(reject.Refused, `try again when "skein status" no longer lists it`,
		"the copy %s has ended and is being removed%s", project, reject.NothingChanged)
}
