package scaling

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/consensus/state"
)

// SleepAtZero puts a Deployment to sleep if a write takes it to zero replicas, and its autoscaler
// may scale it to zero. The autoscaler then stays in charge. Only a request to scale turns such a
// Deployment off.
func (ru *Rules) SleepAtZero(old, next object.Object) error {
	d, ok := next.(*appsv1.Deployment)
	if !ok || kind.Deref(d.Spec.Replicas) != 0 || kind.Deref(old.(*appsv1.Deployment).Spec.Replicas) == 0 {
		return nil
	}
	a, err := ru.findAutoscaler(object.KeyOf(d))
	if a != nil && autoscaling.ScalesToZero(a) {
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, autoscaling.AnnotationAsleep, ru.Now().UTC().Format(time.RFC3339))
	}
	return err
}

// warnSleep warns about the clients that cannot wake a workload that may sleep.
func (ru *Rules) warnSleep(a *autoscalingv2.HorizontalPodAutoscaler, workload object.Object, set []manifest.Manifest) ([]string, error) {
	d, ok := workload.(*appsv1.Deployment)
	if !ok || !autoscaling.ScalesToZero(a) {
		return nil, nil
	}
	services, err := lookup.ListWithSet[corev1.Service](ru.Rows(), set, object.KindService, d.Namespace)
	if err != nil {
		return nil, err
	}
	ingresses, err := lookup.ListWithSet[networkingv1.Ingress](ru.Rows(), set, object.KindIngress, d.Namespace)
	if err != nil {
		return nil, err
	}
	services = autoscaling.ServicesOf(d, services)
	if !slices.ContainsFunc(services, func(svc *corev1.Service) bool {
		return autoscaling.CanWake(svc, ingresses) || ru.mayHaveRoute(object.KeyOf(svc), set)
	}) {
		return []string{autoscaling.NoWakerText(d)}, nil
	}
	var out []string
	for _, svc := range services {
		switch {
		case networking.Headless(svc):
			out = append(out, fmt.Sprintf("service/%s is headless: Pods that connect to it neither wake deployment/%s nor keep it awake", svc.Name, d.Name))
		case slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Protocol == corev1.ProtocolUDP }):
			out = append(out, fmt.Sprintf("UDP packets to service/%s do not wake deployment/%s, and are refused while the Deployment sleeps", svc.Name, d.Name))
		}
		if svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
			out = append(out, fmt.Sprintf("service/%s has externalTrafficPolicy Local, so external clients cannot rely on waking deployment/%s: "+
				"no node runs a Pod for a sleeping Deployment", svc.Name, d.Name))
		}
	}
	return out, nil
}

// mayHaveRoute reports whether a stored route uses a Service, or the set contains a route that could.
func (ru *Rules) mayHaveRoute(service state.Key, set []manifest.Manifest) bool {
	return slices.ContainsFunc(set, func(m manifest.Manifest) bool {
		kind := m.Key().Kind
		return kind == builtin.HTTPRoutes || kind == builtin.GRPCRoutes
	}) || sites.RoutedServices(ru.Rows(), ru.Now())[service]
}

// warnUnrouted warns about request metrics of Services that the router does not use.
func (ru *Rules) warnUnrouted(a *autoscalingv2.HorizontalPodAutoscaler, set []manifest.Manifest) ([]string, error) {
	var out []string
	for _, m := range a.Spec.Metrics {
		if !autoscaling.CountsRequests(m.Object) || m.Object.DescribedObject.Kind != object.KindService {
			continue
		}
		ingresses, err := lookup.ListWithSet[networkingv1.Ingress](ru.Rows(), set, object.KindIngress, a.Namespace)
		if err != nil {
			return nil, err
		}
		name := m.Object.DescribedObject.Name
		if !autoscaling.Routed(name, ingresses) && !ru.mayHaveRoute(state.Key{Kind: object.KindService, Namespace: a.Namespace, Name: name}, set) {
			out = append(out, fmt.Sprintf("no Ingress uses service/%s yet, so %s is 0: only requests through the router are counted",
				name, autoscaling.RequestsPerSecond))
		}
	}
	return out, nil
}
