// Package podapi supplies the resources of the Kubernetes API that reach running Pods and their
// nodes: logs, exec, attach, port forwarding, proxies, eviction and metrics. It translates
// Kubernetes' protocols; package streaming carries the data to and from a Pod's node.
package podapi

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

type server struct {
	*streaming.Server
	nodeMetrics NodeMetrics
}

// Resources returns the resources of this package.
func Resources(b *backend.Server, nodeMetrics NodeMetrics) []resource.Resource {
	s := &server{Server: streaming.New(b), nodeMetrics: nodeMetrics}
	core, metrics := corev1.SchemeGroupVersion, metricsv1.SchemeGroupVersion
	get := []string{http.MethodGet}
	upgrade := []string{http.MethodGet, http.MethodPost}
	ofPod := func(name string, kind schema.GroupVersionKind, obj runtime.Object, c resource.Computed) resource.Resource {
		return resource.Resource{
			GroupVersionResource: core.WithResource("pods"), Subresource: name, Kind: kind, Namespaced: true,
			New: obj.DeepCopyObject, Computed: &c,
		}
	}
	return []resource.Resource{
		ofPod("log", core.WithKind("Pod"), &corev1.Pod{}, resource.Computed{Connect: s.logs, ConnectMethods: get}),
		ofPod("exec", core.WithKind("PodExecOptions"), &corev1.PodExecOptions{}, resource.Computed{Connect: s.exec, ConnectMethods: upgrade}),
		ofPod("attach", core.WithKind("PodAttachOptions"), &corev1.PodAttachOptions{}, resource.Computed{Connect: s.attach, ConnectMethods: upgrade}),
		ofPod("portforward", core.WithKind("PodPortForwardOptions"), &corev1.PodPortForwardOptions{}, resource.Computed{Connect: s.portForward, ConnectMethods: upgrade}),
		ofPod("proxy", core.WithKind("PodProxyOptions"), &corev1.PodProxyOptions{}, resource.Computed{Connect: s.proxyPod, ConnectMethods: proxyMethods}),
		{
			GroupVersionResource: core.WithResource("services"), Subresource: "proxy", Kind: core.WithKind("ServiceProxyOptions"), Namespaced: true,
			New: (&corev1.ServiceProxyOptions{}).DeepCopyObject, Computed: &resource.Computed{Connect: s.proxyService, ConnectMethods: proxyMethods},
		},
		ofPod("eviction", policyv1.SchemeGroupVersion.WithKind("Eviction"), &policyv1.Eviction{}, resource.Computed{Create: s.evict, Leader: true}),
		{
			GroupVersionResource: core.WithResource("nodes"), Subresource: "proxy", Kind: core.WithKind("NodeProxyOptions"),
			New: (&corev1.NodeProxyOptions{}).DeepCopyObject, Computed: &resource.Computed{Connect: s.proxyNode, ConnectMethods: get},
		},
		{
			GroupVersionResource: metrics.WithResource("nodes"), Kind: metrics.WithKind("NodeMetrics"),
			New: (&metricsv1.NodeMetrics{}).DeepCopyObject, NewList: (&metricsv1.NodeMetricsList{}).DeepCopyObject,
			Computed: &resource.Computed{Get: s.getNodeUsage, List: s.listNodeUsage},
		},
		{
			GroupVersionResource: metrics.WithResource("pods"), Kind: metrics.WithKind("PodMetrics"), Namespaced: true,
			New: (&metricsv1.PodMetrics{}).DeepCopyObject, NewList: (&metricsv1.PodMetricsList{}).DeepCopyObject,
			Computed: &resource.Computed{Get: s.getPodUsage, List: s.listPodUsage},
		},
	}
}

func podKey(req resource.Request) state.Key {
	return state.Key{Kind: object.KindPod, Namespace: req.Namespace, Name: req.Name}
}

// pod returns the Pod that a request names.
func (s *server) pod(req resource.Request) (*corev1.Pod, error) {
	row, ok := s.Cfg.Consensus.Store().Get(podKey(req))
	if !ok {
		return nil, apierrors.NewNotFound(corev1.Resource("pods"), req.Name)
	}
	return object.Decode[corev1.Pod](row)
}

// scheduledPod is like pod, but fails if the Pod has no node.
func (s *server) scheduledPod(req resource.Request) (*corev1.Pod, error) {
	pod, err := s.pod(req)
	if err == nil && pod.Spec.NodeName == "" {
		return nil, badRequest("pod %s does not have a host assigned", pod.Name)
	}
	return pod, err
}

// containerOf returns the container that a request names. The name is optional if the Pod has only
// one. Scripts match these messages, so they are those of Kubernetes.
func containerOf(pod *corev1.Pod, query url.Values) (string, error) {
	name := query.Get("container")
	if name == "" && len(pod.Spec.Containers) == 1 {
		return pod.Spec.Containers[0].Name, nil
	}
	names := podspec.ContainerNames(&pod.Spec)
	switch {
	case name == "":
		return "", badRequest("a container name must be specified for pod %s, choose one of: %v", pod.Name, names)
	case !slices.Contains(names, name):
		return "", badRequest("container %s is not valid for pod %s", name, pod.Name)
	}
	return name, nil
}

// isSet reports whether a Boolean query parameter is true. Any value but "false" and "0" is.
func isSet(query url.Values, name string) bool {
	values := query[name]
	set := false
	_ = runtime.Convert_Slice_string_To_bool(&values, &set, nil) // never fails
	return set
}

func badRequest(format string, args ...any) error {
	return apierrors.NewBadRequest(fmt.Sprintf(format, args...))
}
