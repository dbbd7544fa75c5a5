package view

import (
	admissionv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
)

// lists maps each kind to the constructor of its list type.
var lists = map[string]func() runtime.Object{
	"Pod":                     newObject[corev1.PodList],
	"ReplicationController":   newObject[corev1.ReplicationControllerList],
	"Service":                 newObject[corev1.ServiceList],
	"Endpoints":               newObject[corev1.EndpointsList],
	"ResourceQuota":           newObject[corev1.ResourceQuotaList],
	"LimitRange":              newObject[corev1.LimitRangeList],
	"ConfigMap":               newObject[corev1.ConfigMapList],
	"Secret":                  newObject[corev1.SecretList],
	"PersistentVolumeClaim":   newObject[corev1.PersistentVolumeClaimList],
	"PersistentVolume":        newObject[corev1.PersistentVolumeList],
	"ServiceAccount":          newObject[corev1.ServiceAccountList],
	"Node":                    newObject[corev1.NodeList],
	"Namespace":               newObject[corev1.NamespaceList],
	"Event":                   newObject[corev1.EventList],
	"Deployment":              newObject[appsv1.DeploymentList],
	"StatefulSet":             newObject[appsv1.StatefulSetList],
	"DaemonSet":               newObject[appsv1.DaemonSetList],
	"ReplicaSet":              newObject[appsv1.ReplicaSetList],
	"HorizontalPodAutoscaler": newObject[autoscalingv2.HorizontalPodAutoscalerList],
	"Job":                     newObject[batchv1.JobList],
	"CronJob":                 newObject[batchv1.CronJobList],
	"Lease":                   newObject[coordinationv1.LeaseList],
	"EndpointSlice":           newObject[discoveryv1.EndpointSliceList],
	"NetworkPolicy":           newObject[networkingv1.NetworkPolicyList],
	"Ingress":                 newObject[networkingv1.IngressList],
	"IngressClass":            newObject[networkingv1.IngressClassList],
	"PodDisruptionBudget":     newObject[policyv1.PodDisruptionBudgetList],
	"Role":                    newObject[rbacv1.RoleList],
	"ClusterRole":             newObject[rbacv1.ClusterRoleList],
	"RoleBinding":             newObject[rbacv1.RoleBindingList],
	"ClusterRoleBinding":      newObject[rbacv1.ClusterRoleBindingList],
	"RuntimeClass":            newObject[nodev1.RuntimeClassList],
	"PodTemplate":             newObject[corev1.PodTemplateList],
	"ControllerRevision":      newObject[appsv1.ControllerRevisionList],
	"PriorityClass":           newObject[schedulingv1.PriorityClassList],
	"StorageClass":            newObject[storagev1.StorageClassList],

	"MutatingWebhookConfiguration":     newObject[admissionv1.MutatingWebhookConfigurationList],
	"ValidatingWebhookConfiguration":   newObject[admissionv1.ValidatingWebhookConfigurationList],
	"ValidatingAdmissionPolicy":        newObject[admissionv1.ValidatingAdmissionPolicyList],
	"ValidatingAdmissionPolicyBinding": newObject[admissionv1.ValidatingAdmissionPolicyBindingList],

	"CustomResourceDefinition": newObject[apiextensionsv1.CustomResourceDefinitionList],
	"APIService":               newObject[apiregistrationv1.APIServiceList],

	"Revision":       newObject[list[object.Revision, *object.Revision]],
	"Image":          newObject[list[object.Image, *object.Image]],
	"AddressPool":    newObject[list[object.AddressPool, *object.AddressPool]],
	"Router":         newObject[list[ingress.Router, *ingress.Router]],
	"TLSCertificate": newObject[list[ingress.TLSCertificate, *ingress.TLSCertificate]],

	"ProjectPlacement": newObject[list[placement.ProjectPlacement, *placement.ProjectPlacement]],
	"ProjectNetwork":   newObject[list[projectnetwork.ProjectNetwork, *projectnetwork.ProjectNetwork]],
	"DockerNetwork":    newObject[list[projectnetwork.DockerNetwork, *projectnetwork.DockerNetwork]],
}

// A pointer is a pointer to the API type T.
type pointer[T any] interface {
	*T
	runtime.Object
}

func newObject[T any, P pointer[T]]() runtime.Object { return P(new(T)) }

// A list holds objects of one of skein's own kinds.
type list[T any, P pointer[T]] struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []T `json:"items"`
}

// DeepCopyObject implements runtime.Object.
func (l *list[T, P]) DeepCopyObject() runtime.Object {
	out := &list[T, P]{TypeMeta: l.TypeMeta, ListMeta: *l.ListMeta.DeepCopy(), Items: make([]T, len(l.Items))}
	for i := range l.Items {
		out.Items[i] = *P(&l.Items[i]).DeepCopyObject().(P)
	}
	return out
}
