package printer

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

func (d *description) otherKinds(obj object.Object) error {
	switch o := obj.(type) {
	case *appsv1.Deployment:
		return d.deployment(o)
	case *corev1.Node:
		return d.node(o)
	case *ingress.TLSCertificate:
		d.certificate(o)
	case *object.Revision:
		d.put("Deployment", kind.OrNone(kind.ControllerName(o)))
		d.put("Revision", fmt.Sprint(o.Spec.Number))
		d.put("Pods", fmt.Sprintf("%d total, %d ready, %d available", o.Status.Replicas, o.Status.ReadyReplicas, o.Status.AvailableReplicas))
		if o.Status.Healthy != nil {
			d.put("Healthy", d.since(*o.Status.Healthy))
		}
		d.failure("Failure", o.Status.Failure)
		d.podSpec(&o.Spec.Template.Spec, nil)
		return d.pods(true)
	case *corev1.Namespace:
		d.put("Status", kind.OrNone(string(o.Status.Phase)))
		if len(d.related.Pods) > 0 {
			d.put("Pods", fmt.Sprint(len(d.related.Pods)))
		}
		return d.namespaceLimits()
	case *corev1.Service:
		return d.service(o)
	case *discoveryv1.EndpointSlice:
		d.endpointSlice(o)
	case *object.Endpoints:
		for _, s := range networking.SlicesOf(o) {
			d.endpointSlice(s)
		}
	case *networkingv1.NetworkPolicy:
		d.networkPolicy(o)
	case *networkingv1.Ingress:
		d.ingress(o)
	case *object.AddressPool:
		return d.addressPool(o)
	case *placement.ProjectPlacement:
		d.projectPlacement(o)
	case *ingress.Router:
		d.router(o)
	case *policyv1.PodDisruptionBudget:
		d.podDisruptionBudget(o)
	case *autoscalingv2.HorizontalPodAutoscaler:
		d.horizontalPodAutoscaler(o)
	case *corev1.ConfigMap:
		d.configMap(o)
	case *corev1.Secret:
		d.secret(o)
	case *object.Image:
		d.put("Reference", o.Spec.Reference)
		d.put("Digest", o.Spec.Digest)
		d.put("Media type", kind.OrNone(o.Spec.MediaType))
		d.put("Size", bytesize.Decimal(o.Spec.Size))
	case *corev1.PersistentVolume:
		return d.persistentVolume(o)
	case *corev1.PersistentVolumeClaim:
		return d.persistentVolumeClaim(o)
	case *corev1.Event:
		d.put("About", strings.ToLower(o.InvolvedObject.Kind)+"/"+o.InvolvedObject.Name)
		d.put("Type", o.Type)
		d.put("Reason", o.Reason)
		d.put("Message", kind.OneLine(o.Message))
		d.put("From", kind.OrNone(core.EventSource(o)))
		d.put("Seen", fmt.Sprintf("%s, last %s", kind.Count(int(max(o.Count, 1)), "time"), d.since(metav1.Time{Time: core.LastSeen(o)})))
	default:
		return d.byColumns(obj)
	}
	return nil
}

// byColumns describes an object using the columns of its kind's table, followed by its Pods.
func (d *description) byColumns(obj object.Object) error {
	opt := object.TableOptions{Wide: true, Now: d.now}
	for _, c := range object.KindOf(obj).Columns {
		switch r, isRange := obj.(*corev1.LimitRange); {
		case c.Name == "NAME", c.Name == "AGE", c.Name == "CONTAINERS", c.Name == "NODE SELECTOR": // shown above or with the template
		case isRange && c.Name == "DEFAULTS":
			d.defaults(r)
		default:
			d.put(c.Name[:1]+strings.ToLower(c.Name[1:]), c.Cell(obj, &opt))
		}
	}
	template, hasTemplate := object.PodTemplateOf(obj)
	if !hasTemplate {
		return nil
	}
	d.podSpec(template.Spec, nil)
	return d.pods(true)
}

func (d *description) deployment(o *appsv1.Deployment) error {
	s := &o.Status
	d.put("Selector", metav1.FormatLabelSelector(o.Spec.Selector))
	d.put("Replicas", fmt.Sprintf("%d desired, %d total, %d up to date, %d ready, %d available",
		kind.Deref(o.Spec.Replicas), s.Replicas, s.UpdatedReplicas, s.ReadyReplicas, s.AvailableReplicas))
	if s.ObservedGeneration < o.Generation {
		d.put("Note", fmt.Sprintf("generation %d has not been processed yet; this status is from generation %d", o.Generation, s.ObservedGeneration))
	}
	if autoscaling.Asleep(o) {
		d.put("State", "Sleeping; the next request starts it")
	}
	d.put("Rollout", apps.RolloutState(o)) // the condition has the details
	d.put("Strategy", strategyText(&o.Spec))
	if o.Spec.Paused {
		d.put("Paused", "yes")
	}
	d.title("Template")
	d.putList("Labels", pairs(o.Spec.Template.Labels, "="))
	d.putList("Annotations", pairs(o.Spec.Template.Annotations, ": "))
	d.podSpec(&o.Spec.Template.Spec, nil)
	d.end()
	var list []condition
	for _, c := range s.Conditions {
		list = append(list, condition{string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
	if err := d.revisions(o); err != nil {
		return err
	}
	return d.pods(true)
}

func strategyText(s *appsv1.DeploymentSpec) string {
	text := string(s.Strategy.Type)
	if r := s.Strategy.RollingUpdate; r != nil && r.MaxSurge != nil && r.MaxUnavailable != nil {
		text += fmt.Sprintf(", max surge %s, max unavailable %s", r.MaxSurge, r.MaxUnavailable)
	}
	if s.MinReadySeconds > 0 {
		text += fmt.Sprintf(", available after being ready for %ds", s.MinReadySeconds)
	}
	return text
}

func (d *description) revisions(o *appsv1.Deployment) error {
	rollout, err := object.NewRollout(o, d.related.Revisions)
	if err != nil || len(rollout.Revisions) == 0 {
		return err
	}
	d.title("Revisions, newest first")
	table := [][]string{{"NUMBER", "NAME", "PODS", "READY", "AGE", "IMAGES", "STATE"}}
	for _, r := range rollout.Revisions {
		table = append(table, []string{
			fmt.Sprint(r.Spec.Number), r.Name, kind.Itoa(r.Status.Replicas), kind.Itoa(r.Status.ReadyReplicas),
			d.ago(r.Applied()), kind.Images(&r.Spec.Template.Spec), rollout.State(r),
		})
	}
	d.table(table)
	d.end()
	if requested := rollout.Desired(); requested != nil && requested.Status.Failure != nil {
		f := *requested.Status.Failure
		switch apps.Progress(o).Reason {
		case object.ReasonRolledBack, object.ReasonRollingBack, object.ReasonRevFailed:
			f.Message = "" // already shown in the condition
		}
		d.failure(fmt.Sprintf("Revision %d failed", requested.Spec.Number), &f)
	}
	return nil
}

// failure prints the recorded details of the Pod that caused a revision to fail.
func (d *description) failure(title string, f *object.RevisionFailure) {
	if f == nil {
		return
	}
	d.title(title)
	d.put("Since", d.since(f.Time))
	reason := f.Reason
	if f.Message != "" {
		reason += ": " + kind.OneLine(f.Message)
	}
	d.put("Reason", reason)
	if f.Pod != "" {
		d.put("Pod", f.Pod+" on "+kind.OrNone(f.Node))
	}
	if len(f.Probe) > 0 {
		d.putList("Probe", f.Probe)
	}
	if len(f.Output) > 0 {
		d.putList("Last output", f.Output)
	}
	d.end()
}

// maxPods is the maximum number of Pods listed.
const maxPods = 50

// pods prints a table of the related Pods. If withNode is set, the table shows each Pod's node.
// Otherwise it shows each Pod's namespace and resource requests.
func (d *description) pods(withNode bool) error {
	table := [][]string{{"NAMESPACE", "NAME", "STATUS", "RESTARTS", "CPU", "MEMORY", "AGE"}}
	if withNode {
		table = [][]string{{"NAME", "READY", "STATUS", "RESTARTS", "NODE", "AGE"}}
	}
	for i, row := range d.related.Pods {
		if i == maxPods {
			break
		}
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		s := core.Summarize(p)
		cells := []string{
			p.Name, fmt.Sprintf("%d/%d", s.Ready, s.All), s.Status, fmt.Sprint(s.Restarts),
			kind.OrNone(p.Spec.NodeName), d.ago(p.CreationTimestamp.Time),
		}
		if !withNode {
			all := podspec.RequestList(podspec.Reserved(p))
			cells = []string{
				p.Namespace, p.Name, s.Status, fmt.Sprint(s.Restarts), all.Cpu().String(),
				all.Memory().String(), d.ago(p.CreationTimestamp.Time),
			}
		}
		table = append(table, cells)
	}
	if len(table) == 1 {
		d.put("Pods", kind.None)
		return nil
	}
	d.title(fmt.Sprintf("Pods (%d)", len(d.related.Pods)))
	d.table(table)
	if more := len(d.related.Pods) - maxPods; more > 0 {
		d.line("and %d more", more)
	}
	d.end()
	return nil
}

func add(sum, list corev1.ResourceList) {
	for name, q := range list {
		total := sum[name]
		total.Add(q)
		sum[name] = total
	}
}

func (d *description) node(n *corev1.Node) error {
	d.put("Status", core.NodeStatus(n))
	if n.Spec.Unschedulable {
		d.put("Cordoned", "yes (accepts no new Pods)")
	}
	if len(n.Spec.Taints) > 0 {
		taints := make([]string, len(n.Spec.Taints))
		for i := range n.Spec.Taints {
			taints[i] = core.TaintText(&n.Spec.Taints[i])
		}
		d.putList("Taints", taints)
	}
	d.put("Leader", yesNo(n.Labels[object.LabelLeader] == "true"))
	d.put("Voter", core.LabelText(n.Labels[object.LabelVoter]))
	d.put("Address", kind.OrNone(n.Annotations[object.AnnotationAdvertise]))
	var listening []string
	for _, a := range n.Status.Addresses {
		switch a.Type {
		case networking.AddressReturn, networking.AddressSubnet, networking.AddressGateway, core.AddressPodRange: // internal
		case core.AddressAPI:
			d.put("API", "closed to other machines")
		case core.AddressPodNetwork:
			d.put("Pod network", a.Address)
		case networking.AddressListener:
			listening = append(listening, a.Address)
		default:
			d.put(string(a.Type), a.Address)
		}
	}
	if len(listening) > 0 {
		d.putList("Listening", listening)
	}
	d.put("Capacity", nodeAmounts(n.Status.Capacity))
	d.put("Allocatable", nodeAmounts(n.Status.Allocatable))
	sum := corev1.ResourceList{}
	for _, row := range d.related.Pods {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
			add(sum, podspec.RequestList(podspec.Reserved(p)))
		}
	}
	d.put("Requested", amounts(sum))
	i := &n.Status.NodeInfo
	d.put("System", kind.OrNone(strings.Join(slices.DeleteFunc([]string{i.OSImage, i.KernelVersion, i.OperatingSystem + "/" + i.Architecture, i.ContainerRuntimeVersion},
		func(s string) bool { return strings.Trim(s, "/") == "" }), ", ")))
	if podspec.SupportsUserNamespaces(&n.Status) {
		d.put("Supports", "user namespaces")
	}
	d.put("Agent", kind.OrNone(i.KubeletVersion))
	var list []condition
	for _, c := range n.Status.Conditions {
		list = append(list, condition{string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
	if err := d.pods(false); err != nil {
		return err
	}
	if len(n.Status.Images) == 0 {
		return nil
	}
	d.title("Images")
	var table [][]string
	for _, img := range n.Status.Images {
		table = append(table, []string{strings.Join(img.Names, ", "), bytesize.Decimal(img.SizeBytes)})
	}
	d.table(table)
	d.end()
	return nil
}

func (d *description) podDisruptionBudget(b *policyv1.PodDisruptionBudget) {
	if b.Spec.Selector == nil {
		d.put("Selector", "none (selects no Pods)")
	} else {
		d.put("Selector", selectorText(b.Spec.Selector, "all Pods in the namespace"))
	}
	if b.Spec.MinAvailable != nil {
		d.put("Min available", b.Spec.MinAvailable.String())
	}
	if b.Spec.MaxUnavailable != nil {
		d.put("Max unavailable", b.Spec.MaxUnavailable.String())
	}
	if u := b.Spec.UnhealthyPodEvictionPolicy; u != nil {
		d.put("Unhealthy Pods", string(*u))
	}
	s := &b.Status
	d.put("Healthy", fmt.Sprintf("%d of %d expected, at least %d required", s.CurrentHealthy, s.ExpectedPods, s.DesiredHealthy))
	d.put("Allowed disruptions", fmt.Sprint(s.DisruptionsAllowed))
	var list []condition
	for _, c := range s.Conditions {
		list = append(list, condition{c.Type, string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
}

// nodeAmounts formats a node's resources, with human-readable byte sizes.
func nodeAmounts(list corev1.ResourceList) string {
	text := amounts(list)
	for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		if q, ok := list[name]; ok {
			text = strings.Replace(text, string(name)+" "+q.String(), string(name)+" "+bytesize.Binary(q.Value()), 1)
		}
	}
	return text
}

// namespaceLimits prints a namespace's ResourceQuotas and LimitRanges using the columns of their
// tables.
func (d *description) namespaceLimits() error {
	for _, row := range slices.Concat(d.related.Quotas, d.related.LimitRanges) {
		obj, err := object.DecodeAny(row)
		if err != nil {
			return err
		}
		d.title(row.Key.Kind + " " + row.Key.Name)
		for _, c := range object.KindOf(obj).Columns[1:] { // after the name
			if r, isRange := obj.(*corev1.LimitRange); isRange && c.Name == "DEFAULTS" {
				d.defaults(r)
			} else if text := c.Cell(obj, &kind.TableOptions{Now: d.now}); c.Name != kind.ColumnAge && text != "" && text != kind.None {
				d.putList(c.Name[:1]+strings.ToLower(c.Name[1:]), strings.Split(text, ", "))
			}
		}
		d.end()
	}
	return nil
}

// defaults prints the default requests and default limits of a LimitRange on separate lines. The
// LimitRange table combines them into one request/limit cell.
func (d *description) defaults(r *corev1.LimitRange) {
	put := func(key string, list corev1.ResourceList) {
		var out []string
		for _, name := range slices.Sorted(maps.Keys(list)) {
			q := list[name]
			out = append(out, string(name)+": "+q.String())
		}
		if len(out) > 0 {
			d.put(key, strings.Join(out, ", "))
		}
	}
	for i := range r.Spec.Limits {
		put("Default requests", r.Spec.Limits[i].DefaultRequest)
		put("Default limits", r.Spec.Limits[i].Default)
	}
}
