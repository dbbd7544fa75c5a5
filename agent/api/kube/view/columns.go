package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
)

// kubernetesColumns returns the columns that Kubernetes prints for a kind, or nil for skein's own
// kinds. k9s and scripts depend on their order.
func kubernetesColumns(name string) []column {
	containers := []column{same("Containers").wide(), same("Images").wide()}
	selected := append(slices.Clip(containers), same("Selector").wide())
	named := func(columns ...column) []column {
		return slices.Concat([]column{nameColumn}, columns, []column{ageColumn})
	}
	switch name {
	case object.KindPod:
		return append(named(same("Ready"), same("Status"), same("Restarts")), same("IP").wide(), same("Node").wide(),
			text("Nominated Node", func(p *corev1.Pod) string { return kind.OrNone(p.Status.NominatedNodeName) }).wide(),
			text("Readiness Gates", readinessGates).wide())
	case object.KindDeployment:
		return append(named(same("Ready"), same("Up-to-date").numeric(), same("Available").numeric()), selected...)
	case object.KindReplicaSet, object.KindReplicationController:
		return append(named(same("Desired").numeric(), same("Current").numeric(), same("Ready").numeric()), selected...)
	case object.KindStatefulSet:
		return append(named(same("Ready")), containers...)
	case object.KindDaemonSet:
		return append(named(same("Desired").numeric(), same("Current").numeric(), same("Ready").numeric(), same("Up-to-date").numeric(),
			same("Available").numeric(), same("Node Selector")), selected...)
	case object.KindJob:
		return append(named(same("Status"), same("Completions"), same("Duration")), selected...)
	case object.KindCronJob:
		return slices.Concat(named(same("Schedule"), same("Timezone"), same("Suspend"), same("Active").numeric(), text("Last Schedule", lastSchedule)),
			containers, []column{text("Selector", func(*batchv1.CronJob) string { return kind.None }).wide()})
	case object.KindService:
		return append(named(same("Type"), text("Cluster-IP", func(s *corev1.Service) string { return kind.OrNone(s.Spec.ClusterIP) }),
			text("External-IP", externalAddresses), text("Port(s)", servicePorts)),
			text("Selector", func(s *corev1.Service) string { return labels.FormatLabels(s.Spec.Selector) }).wide())
	case object.KindEndpoints:
		return named(same("Endpoints"))
	case object.KindEndpointSlice:
		return named(same("AddressType"), same("Ports"), same("Endpoints"))
	case object.KindNetworkPolicy:
		return named(same("Pod-Selector"))
	case object.KindIngress:
		return named(same("Class"), same("Hosts"), same("Address"), same("Ports"))
	case object.KindIngressClass:
		return named(same("Controller"), same("Parameters"))
	case object.KindPodDisruptionBudget:
		return named(same("Min Available"), same("Max Unavailable"), same("Allowed Disruptions").numeric())
	case object.KindHorizontalPodAutoscaler:
		return named(same("Reference"), text("Targets", targets), same("MinPods"), same("MaxPods").numeric(), same("Replicas").numeric())
	case object.KindResourceQuota:
		return named(same("Request"), same("Limit"))
	case object.KindLimitRange, object.KindRole, object.KindClusterRole:
		return []column{nameColumn, createdColumn}
	case object.KindRoleBinding, object.KindClusterRoleBinding:
		return append(named(same("Role")), subjects("Users", rbacv1.UserKind), subjects("Groups", rbacv1.GroupKind), subjects("ServiceAccounts", rbacv1.ServiceAccountKind))
	case object.KindConfigMap:
		return named(same("Data").numeric())
	case object.KindSecret:
		return named(same("Type"), same("Data").numeric())
	case object.KindServiceAccount:
		return named()
	case object.KindNamespace:
		return named(same("Status"))
	case object.KindPersistentVolumeClaim:
		return append(named(same("Status"), blank("Volume"), blank("Capacity"), text("Access Modes", claimModes), text("StorageClass", claimClass),
			noAttributesClass), volumeMode)
	case object.KindPersistentVolume:
		return append(named(same("Capacity"), same("Access Modes"), same("Reclaim Policy"), same("Status"), blank("Claim"), blank("StorageClass"), noAttributesClass,
			text("Reason", func(v *corev1.PersistentVolume) string { return v.Status.Reason })), volumeMode)
	case object.KindStorageClass:
		name := same("Name") // marks the default class
		name.Format = nameColumn.Format
		return []column{
			name, same("Provisioner"), same("ReclaimPolicy"), same("VolumeBindingMode"),
			newColumn("AllowVolumeExpansion", "string", storage.AllowsExpansion), ageColumn,
		}
	case object.KindPriorityClass:
		return append(named(same("Value").numeric(), newColumn("Global-Default", "boolean", func(c *schedulingv1.PriorityClass) bool { return c.GlobalDefault })),
			same("PreemptionPolicy"))
	case object.KindMutatingWebhookConfiguration, object.KindValidatingWebhookConfiguration:
		return named(same("Webhooks").numeric())
	case object.KindLease:
		return named(text("Holder", func(l *coordinationv1.Lease) string { return *cmp.Or(l.Spec.HolderIdentity, new("")) }))
	case object.KindNode:
		return nodeColumns()
	case object.KindEvent:
		return eventColumns()
	}
	return nil
}

// blank is like same, but leaves a cell without a value empty.
func blank(name string) column {
	cell := same(name).cell
	return text(name, func(obj object.Object) string { return strings.TrimPrefix(cell(obj).(string), kind.None) })
}

// skein refuses volumes with any other mode or with an attributes class.
var (
	volumeMode        = text("VolumeMode", func(object.Object) string { return string(corev1.PersistentVolumeFilesystem) }).wide()
	noAttributesClass = text("VolumeAttributesClass", func(object.Object) string { return "<unset>" })
)

func readinessGates(p *corev1.Pod) string {
	if len(p.Spec.ReadinessGates) == 0 {
		return kind.None
	}
	passed := 0
	for _, gate := range p.Spec.ReadinessGates {
		if core.PodCondition(p, gate.ConditionType).Status == corev1.ConditionTrue {
			passed++
		}
	}
	return fmt.Sprintf("%d/%d", passed, len(p.Spec.ReadinessGates))
}

func targets(a *autoscaler) string {
	const shown = 2
	all := autoscaling.Targets(a)
	if len(all) > shown {
		return fmt.Sprintf("%s + %d more...", strings.Join(all[:shown], ", "), len(all)-shown)
	}
	return kind.OrNone(strings.Join(all, ", "))
}

func claimModes(c *corev1.PersistentVolumeClaim) string {
	if c.Spec.VolumeName == "" {
		return ""
	}
	return same("Access Modes").cell(c).(string)
}

func claimClass(c *corev1.PersistentVolumeClaim) string {
	return *cmp.Or(c.Spec.StorageClassName, new(c.Annotations[corev1.BetaStorageClassAnnotation]))
}

func lastSchedule(c *batchv1.CronJob) string {
	if c.Status.LastScheduleTime == nil {
		return kind.None
	}
	return age(c.Status.LastScheduleTime.Time)
}

func externalAddresses(s *corev1.Service) string {
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return s.Spec.ExternalName
	}
	var out []string
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			out = append(out, cmp.Or(ingress.IP, ingress.Hostname))
		}
		if len(out)+len(s.Spec.ExternalIPs) == 0 {
			return "<pending>"
		}
	}
	return kind.OrNone(strings.Join(append(out, s.Spec.ExternalIPs...), ","))
}

func servicePorts(s *corev1.Service) string {
	return kind.OrNone(strings.Join(convertAll(s.Spec.Ports, func(p corev1.ServicePort) string {
		if p.NodePort > 0 {
			return fmt.Sprintf("%d:%d/%s", p.Port, p.NodePort, p.Protocol)
		}
		return fmt.Sprintf("%d/%s", p.Port, p.Protocol)
	}), ","))
}

// subjects returns the column that lists a binding's subjects of one kind.
func subjects(name, subjectKind string) column {
	return text(name, func(obj object.Object) string {
		var all []rbacv1.Subject
		switch b := obj.(type) {
		case *rbacv1.RoleBinding:
			all = b.Subjects
		case *rbacv1.ClusterRoleBinding:
			all = b.Subjects
		}
		var out []string
		for _, s := range all {
			switch {
			case s.Kind != subjectKind:
			case s.Kind == rbacv1.ServiceAccountKind:
				out = append(out, s.Namespace+"/"+s.Name)
			default:
				out = append(out, s.Name)
			}
		}
		return strings.Join(out, ", ")
	}).wide()
}

func nodeColumns() []column {
	address := func(name string, t corev1.NodeAddressType) column {
		return text(name, func(n *corev1.Node) string {
			if i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == t }); i >= 0 {
				return n.Status.Addresses[i].Address
			}
			return kind.None
		}).wide()
	}
	return []column{
		nameColumn, text("Status", nodeStatus), text("Roles", nodeRoles), ageColumn,
		text("Version", func(n *corev1.Node) string { return n.Status.NodeInfo.KubeletVersion }),
		address("Internal-IP", corev1.NodeInternalIP), address("External-IP", corev1.NodeExternalIP),
		text("OS-Image", func(n *corev1.Node) string { return cmp.Or(n.Status.NodeInfo.OSImage, "<unknown>") }).wide(),
		text("Kernel-Version", func(n *corev1.Node) string { return cmp.Or(n.Status.NodeInfo.KernelVersion, "<unknown>") }).wide(),
		text("Container-Runtime", func(n *corev1.Node) string { return cmp.Or(n.Status.NodeInfo.ContainerRuntimeVersion, "<unknown>") }).wide(),
	}
}

func nodeStatus(n *corev1.Node) string {
	status := "Unknown"
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			if status = "NotReady"; c.Status == corev1.ConditionTrue {
				status = "Ready"
			}
		}
	}
	if n.Spec.Unschedulable {
		status += ",SchedulingDisabled"
	}
	return status
}

func nodeRoles(n *corev1.Node) string {
	roles := map[string]bool{n.Labels["kubernetes.io/role"]: true}
	for key := range n.Labels {
		if role, ok := strings.CutPrefix(key, "node-role.kubernetes.io/"); ok {
			roles[role] = true
		}
	}
	delete(roles, "")
	return kind.OrNone(strings.Join(slices.Sorted(maps.Keys(roles)), ","))
}

func eventColumns() []column {
	return []column{
		text("Last Seen", func(e *corev1.Event) string {
			if e.Series != nil {
				return age(e.Series.LastObservedTime.Time)
			}
			return age(core.LastSeen(e))
		}),
		same("Type"), same("Reason"), same("Object"),
		text("Subobject", func(e *corev1.Event) string { return e.InvolvedObject.FieldPath }).wide(),
		text("Source", func(e *corev1.Event) string {
			return strings.TrimSuffix(cmp.Or(e.Source.Component, e.ReportingController)+", "+cmp.Or(e.Source.Host, e.ReportingInstance), ", ")
		}).wide(),
		same("Message"),
		text("First Seen", func(e *corev1.Event) string { return age(core.FirstSeen(e)) }).wide(),
		integer("Count", func(e *corev1.Event) int64 {
			if e.Series != nil {
				return int64(max(e.Series.Count, e.Count))
			}
			return int64(max(e.Count, 1))
		}).wide(),
		nameColumn.wide(),
	}
}
