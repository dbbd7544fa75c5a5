package printer

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func configMapRow(t *testing.T) *state.Row {
	t.Helper()
	c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "app", Namespace: "default", UID: "u", CreationTimestamp: objecttest.Before(time.Hour)}}
	c.Data = map[string]string{"app.conf": "level = debug\n\x1b[31mred\n", "mode": "fast"}
	c.BinaryData = map[string][]byte{"logo": {1, 2, 3}}
	return objecttest.Row(t, c, 1)
}

func budgetRow(t *testing.T) *state.Row {
	t.Helper()
	b := parseOne(t, objecttest.PodDisruptionBudget).Object.(*policyv1.PodDisruptionBudget)
	b.UID = "u"
	b.CreationTimestamp = objecttest.Before(0)
	b.Status = policyv1.PodDisruptionBudgetStatus{
		ExpectedPods: 4, CurrentHealthy: 3, DesiredHealthy: 2, DisruptionsAllowed: 1,
		Conditions: []metav1.Condition{{Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: policyv1.SufficientPodsReason, LastTransitionTime: objecttest.Before(0)}},
	}
	return objecttest.Row(t, b, 1)
}

func autoscalerRow(t *testing.T) *state.Row {
	t.Helper()
	a := parseOne(t, objecttest.HorizontalPodAutoscaler).Object.(*autoscalingv2.HorizontalPodAutoscaler)
	a.UID = "u"
	a.CreationTimestamp = objecttest.Before(time.Hour)
	percent := int32(34)
	scaled := objecttest.Before(time.Minute)
	a.Status = autoscalingv2.HorizontalPodAutoscalerStatus{
		CurrentReplicas: 4, DesiredReplicas: 4, LastScaleTime: &scaled,
		CurrentMetrics: []autoscalingv2.MetricStatus{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricStatus{
			Name: corev1.ResourceCPU, Current: autoscalingv2.MetricValueStatus{AverageUtilization: &percent},
		}}},
		Conditions: []autoscalingv2.HorizontalPodAutoscalerCondition{{
			Type: autoscalingv2.ScalingActive, Status: corev1.ConditionTrue, Reason: "ValidMetricFound", LastTransitionTime: objecttest.Before(time.Hour),
		}},
	}
	autoscaling.RecordDecision(a, autoscaling.Decision{At: scaled.Time, From: 2, To: 4, Why: "cpu: 96%/50%"})
	return objecttest.Row(t, a, 1)
}

func quotaRow(t *testing.T) *state.Row {
	t.Helper()
	q := parseOne(t, objecttest.ResourceQuota).Object.(*corev1.ResourceQuota)
	q.ObjectMeta = objecttest.Meta("team", time.Hour)
	q.Status.Used = corev1.ResourceList{corev1.ResourcePods: resource.MustParse("7"), corev1.ResourceLimitsMemory: resource.MustParse("3584Mi")}
	return objecttest.Row(t, q, 3)
}

func rangeRow(t *testing.T) *state.Row {
	t.Helper()
	r := parseOne(t, objecttest.LimitRange).Object.(*corev1.LimitRange)
	r.ObjectMeta = objecttest.Meta("team", time.Hour)
	return objecttest.Row(t, r, 3)
}

func sliceRow(t *testing.T) *state.Row {
	t.Helper()
	name := "http"
	port := int32(8080)
	tcp := corev1.ProtocolTCP
	tls := "https"
	tlsPort := int32(8443)
	s := &discoveryv1.EndpointSlice{ObjectMeta: objecttest.Meta("front-x7", 0), AddressType: discoveryv1.AddressTypeIPv4}
	s.Labels = map[string]string{object.LabelServiceName: "front"}
	s.Ports = []discoveryv1.EndpointPort{{Name: &name, Port: &port, Protocol: &tcp}, {Name: &tls, Port: &tlsPort, Protocol: &tcp}}
	s.Endpoints = []discoveryv1.Endpoint{
		objecttest.Endpoint("10.64.0.5", true, true, false), objecttest.Endpoint("10.64.0.6", false, false, false),
		objecttest.Endpoint("10.64.1.7", true, true, false), objecttest.Endpoint("10.64.1.8", false, true, true),
	}
	return objecttest.Row(t, s, 3)
}

// pod returns a running Pod with change applied.
func pod(name string, change func(*corev1.Pod, *corev1.ContainerStatus)) *corev1.Pod {
	p := objecttest.RunningPod(name, "n1")
	if change != nil {
		change(p, &p.Status.ContainerStatuses[0])
	}
	return p
}

func waiting(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
}

func ended(reason string, code, signal int32, ago time.Duration) corev1.ContainerState {
	return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		Reason: reason, ExitCode: code, Signal: signal, StartedAt: objecttest.Before(ago + 10*time.Second), FinishedAt: objecttest.Before(ago),
	}}
}

func crashed(p *corev1.Pod, c *corev1.ContainerStatus) {
	c.Ready = false
	c.RestartCount = 4
	c.State = waiting("CrashLoopBackOff", "back-off 80s restarting container web")
	c.LastTerminationState = ended("OOMKilled", 137, 9, 2*time.Minute)
	p.Status.Conditions[0].Status = corev1.ConditionFalse
	p.Status.Conditions[0].Reason = "ContainersNotReady"
	p.Status.Conditions[0].Message = "containers with unready status: [web]"
}

// leased turns p into an exclusive Pod on a lost node. The Pod's replacement is waiting for the
// lease to expire.
func leased(p *corev1.Pod, _ *corev1.ContainerStatus) {
	now := metav1.NewTime(objecttest.Now)
	var zero int64
	p.Annotations = map[string]string{object.AnnotationExclusive: "true"}
	p.DeletionTimestamp = &now
	p.DeletionGracePeriodSeconds = &zero
	p.Status.Reason = object.ReasonLeaseHeld
	p.Status.Message = "node n1 is lost; its replacement waits until 12:00:11.0 for the lease of node n1"
}

func unplaced(p *corev1.Pod, _ *corev1.ContainerStatus) {
	hostUsers := false
	p.Spec.NodeName = ""
	p.Spec.HostUsers = &hostUsers
	p.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", LastTransitionTime: objecttest.Before(time.Minute),
		Message: "0/3 nodes fit: 2 with insufficient memory, 1 cordoned",
	}}}
}

func podRows(t *testing.T) []*state.Row {
	t.Helper()
	pods := []*corev1.Pod{
		pod("running", nil),
		pod("unplaced", unplaced),
		pod("creating", func(p *corev1.Pod, _ *corev1.ContainerStatus) {
			p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		}),
		pod("no-image", func(p *corev1.Pod, c *corev1.ContainerStatus) {
			p.Status.Phase = corev1.PodPending
			c.Ready = false
			c.State = waiting("ErrImagePull", "image not found on any node")
		}),
		pod("crashing", crashed),
		pod("not-ready", func(_ *corev1.Pod, c *corev1.ContainerStatus) { c.Ready = false }),
		pod("restarted", func(_ *corev1.Pod, c *corev1.ContainerStatus) {
			c.RestartCount = 1
			c.LastTerminationState = ended("Error", 1, 0, 26*time.Hour)
		}),
		pod("completed", func(p *corev1.Pod, c *corev1.ContainerStatus) {
			p.Status.Phase = corev1.PodSucceeded
			c.Ready = false
			c.State = ended("Completed", 0, 0, time.Minute)
		}),
		pod("failed", func(p *corev1.Pod, c *corev1.ContainerStatus) {
			p.Status.Phase = corev1.PodFailed
			c.Ready = false
			c.State = ended("", 3, 0, time.Minute)
		}),
		pod("killed", func(_ *corev1.Pod, c *corev1.ContainerStatus) {
			c.Ready = false
			c.State = ended("", 137, 9, time.Minute)
		}),
		pod("one-done", func(p *corev1.Pod, c *corev1.ContainerStatus) {
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "job"})
			done := *c
			done.Name = "job"
			done.Ready = false
			done.State = ended("Completed", 0, 0, time.Minute)
			p.Status.ContainerStatuses = append(p.Status.ContainerStatuses, done)
		}),
		pod("ending", func(p *corev1.Pod, _ *corev1.ContainerStatus) {
			now := objecttest.Before(time.Second)
			p.DeletionTimestamp = &now
		}),
		pod("lost", func(p *corev1.Pod, _ *corev1.ContainerStatus) {
			now := objecttest.Before(time.Second)
			p.DeletionTimestamp = &now
			p.Status.Reason = object.ReasonNodeLost
		}),
	}
	rows := make([]*state.Row, len(pods))
	for i, p := range pods {
		rows[i] = objecttest.Row(t, p, uint64(i+1))
	}
	return rows
}

func node(name string, ready corev1.NodeCondition, change func(*corev1.Node)) *corev1.Node {
	ready.Type = corev1.NodeReady
	ready.LastTransitionTime = objecttest.Before(5 * time.Minute)
	n := &corev1.Node{ObjectMeta: objecttest.Meta(name, 48*time.Hour)}
	n.Namespace = ""
	n.Labels = map[string]string{corev1.LabelHostname: name, object.LabelZone: "eu-1"}
	n.Annotations = map[string]string{object.AnnotationAdvertise: "192.0.2.1:7373"}
	yes := true
	no := false
	n.Status = corev1.NodeStatus{
		RuntimeHandlers: []corev1.NodeRuntimeHandler{{Name: "other", Features: &corev1.NodeRuntimeHandlerFeatures{UserNamespaces: &no}}, {Features: &corev1.NodeRuntimeHandlerFeatures{UserNamespaces: &yes}}},

		Conditions: []corev1.NodeCondition{ready}, Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}},
		Capacity:    corev1.ResourceList{"cpu": resource.MustParse("4"), "memory": resource.MustParse("8035Mi"), "ephemeral-storage": resource.MustParse("264212084Ki"), "pods": resource.MustParse("110")},
		Allocatable: corev1.ResourceList{"cpu": resource.MustParse("3900m"), "memory": resource.MustParse("7779Mi"), "ephemeral-storage": resource.MustParse("243497856600"), "pods": resource.MustParse("110")},
		Images:      []corev1.ContainerImage{{Names: []string{"skein/demo:v1"}, SizeBytes: 6_543_210}},
		NodeInfo: corev1.NodeSystemInfo{
			OSImage: "Debian GNU/Linux 13", KernelVersion: "6.12.0", OperatingSystem: "linux", Architecture: "amd64", KubeletVersion: "v0.1.0", ContainerRuntimeVersion: "runc://1.5.2",
		},
	}
	if change != nil {
		change(n)
	}
	return n
}

func nodeRows(t *testing.T) []*state.Row {
	t.Helper()
	return []*state.Row{
		objecttest.Row(t, node("n1", corev1.NodeCondition{Status: "True"}, func(n *corev1.Node) {
			n.Labels[object.LabelLeader] = "true"
			n.Labels[object.LabelVoter] = "true"
		}), 1),
		objecttest.Row(t, node("n2", corev1.NodeCondition{Status: "True"}, func(n *corev1.Node) { n.Spec.Unschedulable = true; n.Labels[object.LabelVoter] = "never" }), 2),
		objecttest.Row(t, node("n3", corev1.NodeCondition{Status: "Unknown", Reason: object.ReasonNodeLost}, nil), 3),
		objecttest.Row(t, node("n4", corev1.NodeCondition{Status: "Unknown", Reason: core.ReasonSuspect}, nil), 4),
		objecttest.Row(t, node("n5", corev1.NodeCondition{Status: "False", Reason: object.ReasonAgentGone}, nil), 5),
		objecttest.Row(t, node("n6", corev1.NodeCondition{Status: "True"}, func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions,
				corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: "True"}, corev1.NodeCondition{Type: corev1.NodeMemoryPressure, Status: "False"})
		}), 6),
		objecttest.Row(t, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "new", UID: "u"}}, 7),
	}
}

func deploymentRow(t *testing.T) *state.Row {
	t.Helper()
	d, err := object.Decode[appsv1.Deployment](stored(t, objecttest.Deployment))
	if err != nil {
		t.Fatal(err)
	}
	d.CreationTimestamp = objecttest.Before(time.Hour)
	d.Status = appsv1.DeploymentStatus{
		ObservedGeneration: 1, Replicas: 4, UpdatedReplicas: 2, ReadyReplicas: 3, AvailableReplicas: 2, Conditions: []appsv1.DeploymentCondition{
			{Type: appsv1.DeploymentProgressing, Status: "True", Reason: "NewRevision", Message: "2 of 3 Pods replaced", LastTransitionTime: objecttest.Before(time.Minute)},
			{Type: appsv1.DeploymentAvailable, Status: "True", Reason: "MinimumReplicasAvailable", LastTransitionTime: objecttest.Before(time.Hour)},
		},
	}
	return objecttest.Row(t, d, 5)
}

func statefulSetRow(t *testing.T) *state.Row {
	t.Helper()
	three := int32(3)
	s := &appsv1.StatefulSet{ObjectMeta: objecttest.Meta("db", time.Hour)}
	s.Spec.Replicas = &three
	s.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}
	s.Spec.Template.Spec.Containers = []corev1.Container{{Name: "db", Image: "postgres:17"}}
	s.Status = appsv1.StatefulSetStatus{Replicas: 3, ReadyReplicas: 2}
	return objecttest.Row(t, s, 1)
}

func jobRows(t *testing.T) []*state.Row {
	t.Helper()
	var rows []*state.Row
	for i, change := range []func(*batchv1.Job){
		func(*batchv1.Job) {},
		func(j *batchv1.Job) {
			ended := objecttest.Before(50 * time.Minute)
			j.Status.Succeeded = 3
			j.Status.CompletionTime = &ended
			j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue, LastTransitionTime: ended}}
		},
		func(j *batchv1.Job) {
			j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue, LastTransitionTime: objecttest.Before(59 * time.Minute)}}
		},
	} {
		j := parseOne(t, objecttest.Job).Object.(*batchv1.Job)
		j.ObjectMeta = objecttest.Meta(fmt.Sprint("resize-", i), time.Hour)
		start := objecttest.Before(time.Hour)
		j.Status.StartTime = &start
		j.Status.Succeeded = 1
		change(j)
		rows = append(rows, objecttest.Row(t, j, uint64(i+1)))
	}
	return rows
}

func daemonSetRow(t *testing.T) *state.Row {
	t.Helper()
	d := &appsv1.DaemonSet{ObjectMeta: objecttest.Meta("logs", time.Hour)}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "logs"}}
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "agent", Image: "fluent/fluent-bit:3.1"}}
	d.Spec.Template.Spec.NodeSelector = map[string]string{"kubernetes.io/os": "linux"}
	d.Status = appsv1.DaemonSetStatus{DesiredNumberScheduled: 3, CurrentNumberScheduled: 3, NumberReady: 2, UpdatedNumberScheduled: 1, NumberAvailable: 2}
	return objecttest.Row(t, d, 1)
}

func replicaSetRow(t *testing.T) *state.Row {
	t.Helper()
	three := int32(3)
	s := &appsv1.ReplicaSet{ObjectMeta: objecttest.Meta("web", time.Hour)}
	s.Spec.Replicas = &three
	s.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	s.Spec.Template.Spec.Containers = []corev1.Container{{Name: "web", Image: "skein/demo:v1"}}
	s.Status = appsv1.ReplicaSetStatus{Replicas: 3, ReadyReplicas: 2}
	return objecttest.Row(t, s, 1)
}

func replicationControllerRow(t *testing.T) *state.Row {
	t.Helper()
	three := int32(3)
	c := &corev1.ReplicationController{ObjectMeta: objecttest.Meta("web", time.Hour)}
	c.Spec.Replicas = &three
	c.Spec.Selector = map[string]string{"app": "web"}
	c.Spec.Template = &corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "skein/demo:v1"}}}}
	c.Status = corev1.ReplicationControllerStatus{Replicas: 3, ReadyReplicas: 2}
	return objecttest.Row(t, c, 1)
}

func cronJobRows(t *testing.T) []*state.Row {
	t.Helper()
	var rows []*state.Row
	for i, change := range []func(*batchv1.CronJob){
		func(*batchv1.CronJob) {},
		func(c *batchv1.CronJob) {
			last := objecttest.Before(10 * time.Minute)
			yes := true
			c.Spec.TimeZone = nil
			c.Spec.Suspend = &yes
			c.Status.LastScheduleTime = &last
			c.Status.Active = []corev1.ObjectReference{{Kind: object.KindJob, Name: "backup-1"}}
		},
	} {
		c := parseOne(t, objecttest.CronJob).Object.(*batchv1.CronJob)
		c.ObjectMeta = objecttest.Meta(fmt.Sprint("backup-", i), time.Hour)
		change(c)
		rows = append(rows, objecttest.Row(t, c, uint64(i+1)))
	}
	return rows
}

func revisionRows(t *testing.T) []*state.Row {
	t.Helper()
	var rows []*state.Row
	for i, image := range []string{"skein/demo:v1", "skein/demo:v2"} {
		r := &object.Revision{ObjectMeta: objecttest.Meta(fmt.Sprintf("web-hash%d", i), time.Duration(2-i)*time.Hour)}
		r.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(&appsv1.Deployment{ObjectMeta: objecttest.Meta("web", time.Hour)})}
		r.Spec.Number = int64(i + 1)
		r.Spec.Template.Spec.Containers = []corev1.Container{{Name: "web", Image: image}}
		r.Status = object.RevisionStatus{Replicas: 2, ReadyReplicas: int32(2 - i)}
		rows = append(rows, objecttest.Row(t, r, uint64(i+1)))
	}
	return rows
}

func eventRows(t *testing.T) []*state.Row {
	t.Helper()
	event := func(name string, first, last time.Duration, count int32, reason, message string) *state.Row {
		e := &corev1.Event{ObjectMeta: objecttest.Meta(name, first), Type: corev1.EventTypeNormal, Reason: reason, Message: message, Count: count}
		e.FirstTimestamp = objecttest.Before(first)
		e.LastTimestamp = objecttest.Before(last)
		e.InvolvedObject = corev1.ObjectReference{Kind: object.KindPod, Namespace: "default", Name: "web-1", UID: "uid-web-1"}
		e.Source = corev1.EventSource{Component: "node", Host: "n1"}
		if count > 1 {
			e.Type = corev1.EventTypeWarning
		}
		return objecttest.Row(t, e, uint64(1000-last/time.Second))
	}
	return []*state.Row{
		event("a", 10*time.Minute, 5*time.Second, 7, "Unhealthy", "readiness probe of web:\nHTTP 500"),
		event("b", time.Minute, time.Minute, 1, "Started", "container web"),
		event("c", 2*time.Minute, 2*time.Minute, 1, "Scheduled", "to node n1"),
	}
}

func imageRows(t *testing.T) []*state.Row {
	t.Helper()
	i := &object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("skein/demo:v1"), UID: "u", CreationTimestamp: objecttest.Before(time.Hour)}}
	i.Spec = object.ImageSpec{Reference: "skein/demo:v1", Digest: "sha256:" + strings.Repeat("ab", 32), Size: 6_543_210}
	return []*state.Row{objecttest.Row(t, i, 1)}
}

func namespaceRows(t *testing.T) []*state.Row {
	t.Helper()
	a := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "u", CreationTimestamp: objecttest.Before(time.Hour)}}
	b := a.DeepCopy()
	b.Name = "going"
	b.DeletionTimestamp = &metav1.Time{Time: objecttest.Now}
	return []*state.Row{objecttest.Row(t, a, 1), objecttest.Row(t, b, 2)}
}

// writtenRow returns a row for the object in a manifest, without a status.
func writtenRow(t *testing.T, text string) *state.Row {
	t.Helper()
	obj := parseOne(t, text).Object
	obj.SetUID("u")
	obj.SetCreationTimestamp(objecttest.Before(time.Hour))
	return objecttest.Row(t, obj, 1)
}

func definitionRow(t *testing.T) *state.Row {
	t.Helper()
	return objecttest.Row(t, &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: "databases.example.test", UID: "u", CreationTimestamp: objecttest.Before(time.Hour)},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: "example.test", Scope: apiextensionsv1.NamespaceScoped,
			Names:    apiextensionsv1.CustomResourceDefinitionNames{Kind: "Database", Plural: "databases", ShortNames: []string{"db"}},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true}, {Name: "v1beta1", Served: true}},
		},
	}, 1)
}

func TestTables(t *testing.T) {
	all := map[string][]*state.Row{
		object.KindPod: podRows(t), object.KindNode: nodeRows(t), object.KindDeployment: {deploymentRow(t)}, object.KindStatefulSet: {statefulSetRow(t)}, object.KindDaemonSet: {daemonSetRow(t)}, object.KindReplicaSet: {replicaSetRow(t)}, object.KindReplicationController: {replicationControllerRow(t)}, object.KindJob: jobRows(t), object.KindCronJob: cronJobRows(t), object.KindRevision: revisionRows(t),
		object.KindEvent: eventRows(t), object.KindImage: imageRows(t), object.KindNamespace: namespaceRows(t),
		object.KindConfigMap: {configMapRow(t)}, object.KindSecret: {objecttest.SecretRow(t)},
		object.KindService: serviceRows(t), object.KindEndpointSlice: {sliceRow(t)}, object.KindNetworkPolicy: {policyRow(t)},
		object.KindPersistentVolume: {writtenRow(t, objecttest.PersistentVolume)}, object.KindStorageClass: {writtenRow(t, objecttest.StorageClass)}, object.KindPriorityClass: {writtenRow(t, objecttest.PriorityClass)}, object.KindPersistentVolumeClaim: {writtenRow(t, objecttest.PersistentVolumeClaim)},
		object.KindServiceAccount: {writtenRow(t, objecttest.ServiceAccount)}, object.KindRole: {writtenRow(t, objecttest.Role)}, object.KindClusterRole: {writtenRow(t, objecttest.ClusterRole)},
		object.KindRoleBinding: {writtenRow(t, objecttest.RoleBinding)}, object.KindClusterRoleBinding: {writtenRow(t, objecttest.ClusterRoleBinding)},
		object.KindRuntimeClass:                   {writtenRow(t, objecttest.RuntimeClass)},
		object.KindPodTemplate:                    {writtenRow(t, objecttest.PodTemplate)},
		object.KindControllerRevision:             {writtenRow(t, objecttest.ControllerRevision)},
		object.KindLease:                          {writtenRow(t, objecttest.Lease)},
		object.KindResourceQuota:                  {quotaRow(t)},
		object.KindLimitRange:                     {rangeRow(t)},
		object.KindEndpoints:                      {writtenRow(t, objecttest.Endpoints)},
		object.KindIngress:                        {writtenRow(t, objecttest.Ingress)},
		object.KindIngressClass:                   {writtenRow(t, objecttest.IngressClass)},
		object.KindTLSCertificate:                 {certificateRow(t)},
		object.KindRouter:                         {writtenRow(t, objecttest.Router)},
		object.KindProjectPlacement:               {writtenRow(t, objecttest.ProjectPlacement)},
		object.KindProjectNetwork:                 {writtenRow(t, objecttest.ProjectNetwork)},
		object.KindDockerNetwork:                  {writtenRow(t, objecttest.DockerNetwork)},
		object.KindAddressPool:                    {writtenRow(t, objecttest.AddressPool)},
		object.KindCustomResourceDefinition:       {definitionRow(t)},
		object.KindMutatingWebhookConfiguration:   {writtenRow(t, objecttest.MutatingWebhookConfiguration)},
		object.KindValidatingWebhookConfiguration: {writtenRow(t, objecttest.ValidatingWebhookConfiguration)},
		object.KindPodDisruptionBudget:            {budgetRow(t)}, object.KindHorizontalPodAutoscaler: {autoscalerRow(t)},
	}
	opt := object.TableOptions{
		Now: objecttest.Now, PodsOn: func(node string) int { return len(node) }, Holders: func(string) int { return 3 },
	}
	for _, k := range object.Kinds() {
		t.Run(k.Name, func(t *testing.T) {
			opt := opt
			narrow, err := Table(k.Name, all[k.Name], opt)
			if err != nil {
				t.Fatal(err)
			}
			opt.Wide = true
			opt.Namespaces = true
			wide, err := Table(k.Name, all[k.Name], opt)
			if err != nil {
				t.Fatal(err)
			}
			objecttest.Golden(t, "tables/"+k.Plural+".txt", renderTable(narrow)+"\n"+renderTable(wide))
			for i, row := range narrow.GetRows() {
				if k.Name != object.KindEvent && row.GetKey() != RowKey(all[k.Name][i].Key) {
					t.Errorf("row %d has unexpected key %q", i, row.GetKey())
				}
			}
		})
	}
	if _, err := Table(object.KindToken, nil, opt); err == nil {
		t.Error("Table of tokens succeeded, want an error")
	}
	if _, err := Table(object.KindPod, []*state.Row{{Key: state.Key{Kind: object.KindPod}, Body: []byte("{")}}, opt); err == nil {
		t.Error("Table of a corrupt row succeeded, want an error")
	}
}

func renderTable(table *skeinv1.Table) string {
	var p page
	rows := [][]string{table.GetColumns()}
	for _, row := range table.GetRows() {
		rows = append(rows, row.GetCells())
	}
	p.table(rows)
	return p.String()
}

func TestDescribe(t *testing.T) {
	web := deploymentRow(t)
	tests := map[string]struct {
		row     *state.Row
		related Related
	}{
		"pod-running":  {objecttest.Row(t, pod("web-1", nil), 1), Related{Events: eventRows(t)}},
		"pod-crashing": {objecttest.Row(t, pod("web-1", crashed), 1), Related{}},
		"pod-unplaced": {objecttest.Row(t, pod("web-1", unplaced), 1), Related{}},
		"pod-mounts": {objecttest.Row(t, pod("web-1", func(p *corev1.Pod, _ *corev1.ContainerStatus) {
			yes := true
			c := &p.Spec.Containers[0]
			p.Spec.Volumes = []corev1.Volume{
				{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}},
				{Name: "db", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "db", Optional: &yes}}},
				{Name: "logs", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/var/log"}}},
			}
			c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", SubPath: "a"}, {Name: "db", MountPath: "/db", ReadOnly: true}}
			c.EnvFrom = []corev1.EnvFromSource{{Prefix: "APP_", ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "app"}}}}
			c.Env = append(c.Env, corev1.EnvVar{Name: "PW", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
				LocalObjectReference: corev1.LocalObjectReference{Name: "db"}, Key: "password",
			}}})
		}), 1), Related{}},
		"pod-leased":           {objecttest.Row(t, pod("web-1", leased), 1), Related{}},
		"service":              {serviceRows(t)[0], Related{Slices: []*state.Row{sliceRow(t)}}},
		"service-headless":     {serviceRows(t)[2], Related{Slices: []*state.Row{sliceRow(t)}}},
		"service-empty":        {serviceRows(t)[1], Related{}},
		"service-name":         {serviceRows(t)[3], Related{}},
		"endpointslice":        {sliceRow(t), Related{}},
		"networkpolicy":        {policyRow(t), Related{}},
		"budget":               {budgetRow(t), Related{}},
		"networkpolicy-closed": {stored(t, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {}}}"), Related{}},
		"configmap":            {configMapRow(t), Related{}},
		"secret":               {objecttest.SecretRow(t), Related{}},
		"deployment":           {web, Related{Pods: podRows(t)[:3], Revisions: revisionRows(t), Events: eventRows(t)[:1]}},
		"node":                 {nodeRows(t)[0], Related{Pods: podRows(t)[:1]}},
		"node-new":             {nodeRows(t)[5], Related{}},
		"namespace":            {namespaceRows(t)[1], Related{}},
		"namespace-bounded":    {namespaceRows(t)[1], Related{LimitRanges: []*state.Row{rangeRow(t)}}},
		"limitrange":           {rangeRow(t), Related{}},
		"daemonset":            {daemonSetRow(t), Related{}},
		"revision":             {revisionRows(t)[0], Related{Pods: podRows(t)[:1]}},
		"image":                {imageRows(t)[0], Related{}},
		"event":                {eventRows(t)[0], Related{}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			text, err := Describe(tt.row, tt.related, objecttest.Now)
			if err != nil {
				t.Fatal(err)
			}
			objecttest.Golden(t, "describe/"+name+".txt", text)
		})
	}
	if _, err := Describe(objecttest.Row(t, &object.Token{ObjectMeta: metav1.ObjectMeta{Name: "x", UID: "u"}}, 1), Related{}, objecttest.Now); err == nil {
		t.Error("Describe of a token succeeded, want an error")
	}
}

func TestDocument(t *testing.T) {
	rows := append(namespaceRows(t), deploymentRow(t))
	var b strings.Builder
	for _, d := range []struct {
		rows   []*state.Row
		format skeinv1.Format
		single bool
	}{
		{rows[2:], skeinv1.Format_FORMAT_YAML, true},
		{rows[:2], skeinv1.Format_FORMAT_JSON, false},
		{rows[:1], skeinv1.Format_FORMAT_JSON, true},
		{nil, skeinv1.Format_FORMAT_JSON, false},
		{nil, skeinv1.Format_FORMAT_YAML, false},
		{rows[:2], skeinv1.Format_FORMAT_YAML, false},
		{rows, skeinv1.Format_FORMAT_NAME, false},
	} {
		doc, err := Document(d.rows, d.format, d.single)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&b, "# %s, single %v\n%s", d.format, d.single, doc)
	}
	objecttest.Golden(t, "documents.txt", b.String())
	if _, err := Document(rows, skeinv1.Format_FORMAT_WIDE, false); err == nil {
		t.Error("Document with a table format succeeded, want an error")
	}
}
