package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// serviceProgress waits for the Service's address, and until it leads somewhere: to an
// endpoint, unless it selects no Pod that there is.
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
		s, err := object.Decode[discoveryv1.EndpointSlice](row)
		if err != nil {
			return Progress{}, err
		}
		for i := range s.Endpoints {
			on, going := s.Endpoints[i].Conditions.Ready, s.Endpoints[i].Conditions.Terminating
			// A Service with all ports also forwards to Pods that are not ready.
			if on == nil || *on || networking.AllPorts(svc) && (going == nil || !*going) {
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

// A podSource is what makes Pods of a namespace.
type podSource struct {
	name   string // "deployment/web"
	serves bool   // others may call its Pods
	labels map[string]string
	spec   *corev1.PodSpec
}

// podSources reads what makes Pods, once for each namespace that is asked for.
type podSources struct {
	*Diagnoser
	in   map[string][]podSource
	lone map[string]bool // whether a namespace has a workload to which no Service leads
}

func (dg *Diagnoser) newPodSources() podSources {
	return podSources{dg, map[string][]podSource{}, map[string]bool{}}
}

func (p podSources) of(namespace string) ([]podSource, error) {
	if all, read := p.in[namespace]; read {
		return all, nil
	}
	all := []podSource{}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest || kind.Name == object.KindPod {
			continue
		}
		for _, row := range p.Cfg.Consensus.Store().List(kind.Name, namespace, "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			t := kind.PodTemplate(obj)
			all = append(all, podSource{kind.Singular + "/" + obj.GetName(), kind.Pods.Serve == object.Yes, t.Meta.Labels, t.Spec})
		}
	}
	p.in[namespace] = all
	return all, nil
}

// misled says why a Service with a selector leads nowhere, or some of its ports do: by the Pods that it
// selects and those that are to be made. sure is false of one that selects none, nor nearly any.
func (p podSources) misled(svc *corev1.Service) (why []string, sure bool, err error) {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return nil, false, nil
	}
	all, err := p.of(svc.Namespace)
	if err != nil {
		return nil, false, err
	}
	var specs []*corev1.PodSpec
	for _, one := range all {
		if networking.Selects(svc, one.labels) {
			specs = append(specs, one.spec)
		}
	}
	if len(specs) > 0 && len(networking.LackingPorts(svc, specs)) == 0 {
		return nil, true, nil
	}
	pods, err := p.PodsOfService(svc)
	if err != nil {
		return nil, false, err
	}
	for _, pod := range pods {
		if metav1.GetControllerOfNoCopy(pod) == nil { // else its template has told
			specs = append(specs, &pod.Spec)
		}
	}
	if len(specs) > 0 || len(pods) > 0 {
		return networking.LackingPorts(svc, specs), true, nil
	}
	text := "no Pod has the labels that it selects, " + labels.FormatLabels(svc.Spec.Selector) + ", and no workload makes one"
	near := nearest(svc, all)
	if near != nil {
		text += fmt.Sprintf(": is %s meant, whose Pods have %s?", near.name, labels.FormatLabels(near.labels))
	}
	return []string{text}, near != nil, nil
}

// nearest finds a workload whose Pods have nearly the labels that a Service selects, nil if none has.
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

// unserved tells whether there is a workload in a namespace to which no Service leads.
func (p podSources) unserved(namespace string) (bool, error) {
	if is, known := p.lone[namespace]; known {
		return is, nil
	}
	all, err := p.of(namespace)
	if err != nil {
		return false, err
	}
	all = slices.DeleteFunc(slices.Clone(all), func(one podSource) bool { return !one.serves })
	for _, row := range p.Cfg.Consensus.Store().List(object.KindService, namespace, "") {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return false, err
		}
		all = slices.DeleteFunc(all, func(one podSource) bool { return networking.Selects(svc, one.labels) })
	}
	p.lone[namespace] = len(all) > 0
	return len(all) > 0, nil
}

// emptyFor is how long a Service may lead nowhere before status tells: its workload may be on its way.
const emptyFor = time.Minute

// trouble says for status why a Service leads nowhere, empty if it does not or nothing seems to be meant.
func (p podSources) trouble(svc *corev1.Service) (string, error) {
	if why, err := p.unled(svc); why != "" || err != nil {
		return why, err
	}
	if p.FromReplica || p.Cfg.Now().Sub(svc.CreationTimestamp.Time) < emptyFor {
		return "", nil
	}
	why, sure, err := p.misled(svc)
	if !sure && err == nil {
		sure, err = p.unserved(svc.Namespace)
	}
	if !sure || err != nil {
		return "", err
	}
	return strings.Join(why, "; "), nil
}

// unled says why a Service without a selector leads nowhere, empty if it does not.
func (dg *Diagnoser) unled(svc *corev1.Service) (string, error) {
	if len(svc.Spec.Selector) > 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return "", nil
	}
	var all []*discoveryv1.EndpointSlice
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
		one, err := object.Decode[discoveryv1.EndpointSlice](row)
		if err != nil {
			return "", err
		}
		all = append(all, one)
	}
	return networking.Unled(svc, all), nil
}

// PortWarnings tells of Services that were applied, or that select the Pods of what was, whether they or
// some of their ports lead nowhere.
func (dg *Diagnoser) PortWarnings(results []store.Result) ([]string, error) {
	var out []string
	seen, sources := map[string]bool{}, dg.newPodSources()
	check := func(svc *corev1.Service) error {
		if key := svc.Namespace + "/" + svc.Name; !seen[key] {
			seen[key] = true
			lacks, _, err := sources.misled(svc)
			for _, why := range lacks {
				out = append(out, "service/"+svc.Name+": "+why)
			}
			return err
		}
		return nil
	}
	for _, r := range results {
		row, ok := dg.Cfg.Consensus.Store().Get(r.Key)
		if !ok || r.Action == manifest.Unchanged || r.Key.Kind != object.KindService && object.KindsByName[r.Key.Kind].PodTemplate == nil {
			continue
		}
		obj, err := object.DecodeAny(row)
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
			svc, err := object.Decode[corev1.Service](row)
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

// watched is what to look at again for an object of a kind.
func watched(kind object.Kind, ref *skeinv1.ObjectRef) []state.Selector {
	out := []state.Selector{{Kind: kind.Name, Namespace: ref.GetNamespace()}, {Kind: object.KindPod, Namespace: podsNamespace(kind, ref)}}
	if kind.Name == object.KindService {
		out = append(out, state.Selector{Kind: object.KindEndpointSlice, Namespace: ref.GetNamespace()})
	}
	return out
}
