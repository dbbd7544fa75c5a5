package view

import (
	"cmp"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// selectableFields holds, by kind, the fields that Kubernetes allows in field selectors.
var selectableFields = map[string]func(runtime.Object) fields.Set{
	object.KindPod: fieldsOf(func(p *corev1.Pod) fields.Set {
		return fields.Set{
			"spec.nodeName": p.Spec.NodeName, "spec.restartPolicy": string(p.Spec.RestartPolicy), "spec.schedulerName": p.Spec.SchedulerName,
			"spec.serviceAccountName": p.Spec.ServiceAccountName, "spec.hostNetwork": strconv.FormatBool(p.Spec.HostNetwork),
			"status.phase": string(p.Status.Phase), "status.podIP": p.Status.PodIP, "status.nominatedNodeName": p.Status.NominatedNodeName,
		}
	}),
	object.KindEvent: fieldsOf(func(e *corev1.Event) fields.Set {
		set := referenceFields("involvedObject", &e.InvolvedObject)
		set["reason"] = e.Reason
		set["type"] = e.Type
		set["reportingComponent"] = e.ReportingController
		set["source"] = cmp.Or(e.Source.Component, e.ReportingController)
		return set
	}),
	object.KindService: fieldsOf(func(s *corev1.Service) fields.Set {
		return fields.Set{"spec.clusterIP": s.Spec.ClusterIP, "spec.type": string(s.Spec.Type)}
	}),
	object.KindSecret:    fieldsOf(func(s *corev1.Secret) fields.Set { return fields.Set{"type": string(s.Type)} }),
	object.KindNamespace: fieldsOf(func(n *corev1.Namespace) fields.Set { return fields.Set{"status.phase": string(n.Status.Phase)} }),
	object.KindNode: fieldsOf(func(n *corev1.Node) fields.Set {
		return fields.Set{"spec.unschedulable": strconv.FormatBool(n.Spec.Unschedulable)}
	}),
	object.KindJob: fieldsOf(func(j *batchv1.Job) fields.Set { return fields.Set{"status.successful": kind.Itoa(j.Status.Succeeded)} }),
	object.KindReplicaSet: fieldsOf(func(s *appsv1.ReplicaSet) fields.Set {
		return fields.Set{"status.replicas": kind.Itoa(s.Status.Replicas)}
	}),
	object.KindReplicationController: fieldsOf(func(c *corev1.ReplicationController) fields.Set {
		return fields.Set{"status.replicas": kind.Itoa(c.Status.Replicas)}
	}),
}

func fieldsOf[T runtime.Object](f func(T) fields.Set) func(runtime.Object) fields.Set {
	return func(obj runtime.Object) fields.Set { return f(obj.(T)) }
}

func referenceFields(path string, r *corev1.ObjectReference) fields.Set {
	return fields.Set{
		path + ".apiVersion": r.APIVersion, path + ".kind": r.Kind, path + ".namespace": r.Namespace, path + ".name": r.Name,
		path + ".uid": string(r.UID), path + ".resourceVersion": r.ResourceVersion, path + ".fieldPath": r.FieldPath,
	}
}
