package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// serviceProgress waits until a Service has an address and, unless it selects no Pods, a ready
// endpoint.
func (dg *Diagnoser) serviceProgress(svc *corev1.Service) (Progress, error) {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return Progress{Done: true}, nil
	}
	pods, err := dg.PodsOfService(svc)
	if err != nil {
		return Progress{}, err
	}
	ready := 0
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
		s, err := object.Shared[discoveryv1.EndpointSlice](row)
		if err != nil {
			return Progress{}, err
		}
		for i := range s.Endpoints {
			isReady := s.Endpoints[i].Conditions.Ready
			terminating := s.Endpoints[i].Conditions.Terminating
			// A Service that forwards all ports also sends traffic to Pods that are not ready.
			if isReady == nil || *isReady || networking.AllPorts(svc) && (terminating == nil || !*terminating) {
				ready++
			}
		}
	}
	s := Progress{Summary: backend.Plural(ready, "endpoint")}
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool {
		return p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	})
	for _, p := range pods {
		s.addPod(p)
	}
	slices.SortStableFunc(s.unready, core.WorstFirst)
	s.Done = svc.Spec.ClusterIP != "" && (ready > 0 || len(pods) == 0)
	return s, nil
}

// podSource is a workload that creates Pods.
type podSource struct {
	name   string // for example "deployment/web"
	serves bool   // its Pods are meant to receive traffic
	labels map[string]string
	spec   *corev1.PodSpec
	asleep bool
}

// podSources loads the workloads of each namespace on demand and caches them.
type podSources struct {
	*Diagnoser
	byNamespace map[string][]podSource
	hasUnserved map[string]bool // whether a namespace has a workload without a Service
	// unverified includes the undeclared ports that the Pods may still serve, as warnings do.
	unverified bool
}

func (dg *Diagnoser) newPodSources() podSources {
	return podSources{Diagnoser: dg, byNamespace: map[string][]podSource{}, hasUnserved: map[string]bool{}}
}

// forWarnings returns sources that also report what may be a mistake.
func (p podSources) forWarnings() podSources {
	p.unverified = true
	return p
}

func (p podSources) list(namespace string) ([]podSource, error) {
	if all, ok := p.byNamespace[namespace]; ok {
		return all, nil
	}
	all := []podSource{}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest || kind.Name == object.KindPod {
			continue
		}
		for _, row := range p.Cfg.Consensus.Store().List(kind.Name, namespace, "") {
			obj, err := object.SharedAny(row)
			if err != nil {
				return nil, err
			}
			t := kind.PodTemplate(obj)
			all = append(all, podSource{kind.Singular + "/" + obj.GetName(), kind.Pods.Serve == object.Yes, t.Meta.Labels, t.Spec, autoscaling.Asleep(obj)})
		}
	}
	p.byNamespace[namespace] = all
	return all, nil
}

// selectorProblems explains why a Service with a selector, or some of its ports, cannot have
// endpoints. It considers existing Pods and workload templates. certain is false if the selector
// matches nothing, not even approximately.
func (p podSources) selectorProblems(svc *corev1.Service) (problems []string, certain bool, err error) {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return nil, false, nil
	}
	all, err := p.list(svc.Namespace)
	if err != nil {
		return nil, false, err
	}
	var specs []*corev1.PodSpec
	for _, src := range all {
		if networking.Selects(svc, src.labels) {
			specs = append(specs, src.spec)
		}
	}
	if len(specs) > 0 && len(networking.MissingTargetPorts(svc, specs)) == 0 {
		return nil, true, nil
	}
	pods, err := p.PodsOfService(svc)
	if err != nil {
		return nil, false, err
	}
	for _, pod := range pods {
		if object.BuiltinController(pod) == nil { // a controlled Pod's template was checked above
			specs = append(specs, &pod.Spec)
		}
	}
	if len(specs) > 0 || len(pods) > 0 {
		failing, unverified := networking.UnservedTargetPorts(svc, specs, pods, p)
		if p.unverified {
			failing = append(failing, unverified...)
		}
		return failing, true, nil
	}
	if p.runThatStarts(svc) != nil {
		return []string{`a release has yet to start it; to follow that, run "skein rollout status -w -n ` + svc.Namespace + `"`}, true, nil
	}

	text := "no Pod or workload matches its selector " + labels.FormatLabels(svc.Spec.Selector)
	near := nearest(svc, all)
	if near != nil {
		text += fmt.Sprintf("; did you mean %s, whose Pods have %s?", near.name, labels.FormatLabels(near.labels))
	}
	return []string{text}, near != nil, nil
}

// nearest returns a workload whose Pod labels almost match a Service's selector, or nil.
func nearest(svc *corev1.Service, all []podSource) *podSource {
	for i := range all {
		near := all[i].serves
		for key, want := range svc.Spec.Selector {
			near = near && schema.NearestName(want, []string{all[i].labels[key]}) != ""
		}
		if near {
			return &all[i]
		}
	}
	return nil
}

// hasUnservedWorkload reports whether a namespace has a workload that no Service selects.
func (p podSources) hasUnservedWorkload(namespace string) (bool, error) {
	if result, ok := p.hasUnserved[namespace]; ok {
		return result, nil
	}
	all, err := p.list(namespace)
	if err != nil {
		return false, err
	}
	all = slices.DeleteFunc(slices.Clone(all), func(src podSource) bool { return !src.serves })
	for _, row := range p.Cfg.Consensus.Store().List(object.KindService, namespace, "") {
		svc, err := object.Shared[corev1.Service](row)
		if err != nil {
			return false, err
		}
		all = slices.DeleteFunc(all, func(src podSource) bool { return networking.Selects(svc, src.labels) })
	}
	p.hasUnserved[namespace] = len(all) > 0
	return len(all) > 0, nil
}

// noEndpointsGrace is how old a Service must be before status reports that its selector matches
// nothing. A newer Service's workload may not have been created yet.
const noEndpointsGrace = time.Minute

// problem returns the status line for a Service without endpoints. It returns "" if the Service is
// fine or there is no sign of a mistake.
func (p podSources) problem(svc *corev1.Service) (string, error) {
	if problems, err := p.endpointProblem(svc); problems != "" || err != nil {
		return problems, err
	}
	if p.FromReplica || p.Cfg.Now().Sub(svc.CreationTimestamp.Time) < noEndpointsGrace {
		return "", nil
	}
	problems, certain, err := p.selectorProblems(svc)
	if !certain && err == nil {
		certain, err = p.hasUnservedWorkload(svc.Namespace)
	}
	if !certain || err != nil {
		return "", err
	}
	if len(problems) == 0 || p.awaitsFirstStart(svc) {
		return "", nil
	}
	return strings.Join(problems, "; "), nil
}

// endpointProblem explains why a Service without a selector has no endpoints, or returns "".
func (dg *Diagnoser) endpointProblem(svc *corev1.Service) (string, error) {
	if len(svc.Spec.Selector) > 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return "", nil
	}
	var all []*discoveryv1.EndpointSlice
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
		slice, err := object.Shared[discoveryv1.EndpointSlice](row)
		if err != nil {
			return "", err
		}
		all = append(all, slice)
	}
	return networking.NoEndpointsReason(svc, all), nil
}

// PortWarnings returns warnings for Services, or their ports, that cannot have endpoints. It checks
// the applied Services, the backends of the applied Ingresses, and the Services that select the
// applied workloads.
func (dg *Diagnoser) PortWarnings(results []store.Result) ([]string, error) {
	var out []string
	seen := map[string]bool{}
	sources := dg.newPodSources().forWarnings()
	check := func(svc *corev1.Service) error {
		if key := svc.Namespace + "/" + svc.Name; !seen[key] {
			seen[key] = true
			problems, _, err := sources.selectorProblems(svc)
			for _, problem := range problems {
				out = append(out, "service/"+svc.Name+": "+problem)
			}
			return err
		}
		return nil
	}
	for _, r := range results {
		if r.Key.Kind == object.KindIngress && r.Action != manifest.Unchanged {
			for _, svc := range dg.ingressServices(r.Key) {
				if err := check(svc); err != nil {
					return nil, err
				}
			}
			continue
		}
		row, ok := dg.Cfg.Consensus.Store().Get(r.Key)
		if !ok || r.Action == manifest.Unchanged || object.IsCustom(r.Key.Kind) || r.Key.Kind != object.KindService && object.KindsByName[r.Key.Kind].PodTemplate == nil {
			continue
		}
		obj, err := object.SharedAny(row)
		if err != nil {
			return nil, err
		}
		if svc, ok := obj.(*corev1.Service); ok {
			if err := check(svc); err != nil {
				return nil, err
			}
			continue
		}
		template, _ := object.PodTemplateOf(obj)
		for _, row := range dg.Cfg.Consensus.Store().List(object.KindService, r.Key.Namespace, "") {
			svc, err := object.Shared[corev1.Service](row)
			if err == nil && networking.Selects(svc, template.Meta.Labels) {
				err = check(svc)
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// watched returns the selectors for the changes that can affect an object's progress.
func watched(kind object.Kind, ref *skeinv1.ObjectRef) []state.Selector {
	out := []state.Selector{{Kind: kind.Name, Namespace: ref.GetNamespace()}, {Kind: object.KindPod, Namespace: podsNamespace(kind, ref)}}
	out = append(out, state.Selector{Kind: state.AllKinds, Namespace: podsNamespace(kind, ref), Index: object.IndexFinalizing})
	if kind.Name == object.KindService {
		out = append(out, state.Selector{Kind: object.KindEndpointSlice, Namespace: ref.GetNamespace()})
	}
	return out
}

// ingressServices returns the existing Services that an Ingress names.
func (dg *Diagnoser) ingressServices(key state.Key) (out []*corev1.Service) {
	ing, _ := getObject[networkingv1.Ingress](dg, key)
	if ing == nil {
		return nil
	}
	for _, name := range ingress.Services(ing) {
		if svc, _ := getObject[corev1.Service](dg, state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: name}); svc != nil {
			out = append(out, svc)
		}
	}
	return out
}
