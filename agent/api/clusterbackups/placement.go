package clusterbackups

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Data is restored before its workloads exist, and the location of the data then determines where
// their Pods run. The code in this file therefore asks the scheduler in advance where those Pods
// can run.

// futurePod is a Pod that a workload in the backup will create.
type futurePod struct {
	*corev1.Pod
	workload *manifest.Saved
	// volumes are the Pod's volumes that skein does not manage. They may restrict where the Pod can
	// run.
	volumes []*corev1.PersistentVolume
}

// placementUnit is data that must be restored to one node, together with the Pods that use it.
type placementUnit struct {
	groups []*skeinv1.RestoreGroup
	pods   []futurePod
	// size is the space that the placement assumes. reserved is the part of it that the claims
	// reserve; the rest is the default size of the others, whose data is of unknown size.
	size, reserved int64
	node           string
}

func (r *restore) place(saved []*manifest.Saved) error {
	pods := r.futurePods(saved)
	units, err := r.units(pods)
	if err != nil {
		return err
	}
	if err := r.chooseNodes(units); err != nil {
		return err
	}
	dataNodes := map[*corev1.Pod]string{}
	for _, u := range units {
		for _, g := range u.groups {
			g.Node = u.node
		}
		for _, p := range u.pods {
			dataNodes[p.Pod] = u.node
		}
	}
	return r.findUnschedulable(pods, dataNodes)
}

// futurePods returns one Pod for each workload. For a StatefulSet, it returns one Pod for each
// ordinal that has claims.
func (r *restore) futurePods(saved []*manifest.Saved) []futurePod {
	claims := all[*corev1.PersistentVolumeClaim](r.objects)
	external := map[state.Key]*corev1.PersistentVolume{}
	for _, v := range all[*corev1.PersistentVolume](r.objects) {
		for _, c := range claims {
			if c.Spec.VolumeName == v.Name {
				external[object.KeyOf(c)] = v
			}
		}
	}
	var out []futurePod
	for _, s := range saved {
		template, ok := object.PodTemplateOf(s.Object)
		if !ok || hasEnded(s) {
			continue
		}
		if s.Start != nil {
			template.Spec = &s.Start.Revision.Spec.Template.Spec
		}
		specs := map[string]*corev1.PodSpec{}
		if set, ok := s.Object.(*appsv1.StatefulSet); ok {
			for _, c := range claims {
				if ordinal, ok := apps.OrdinalOfClaim(set, c.Name); ok && c.Namespace == set.Namespace {
					name := set.Name + "-" + strconv.Itoa(ordinal)
					specs[name] = apps.WithClaims(set, template.Spec, name)
				}
			}
		}
		if len(specs) == 0 {
			specs[s.Object.GetName()] = template.Spec
		}
		for _, name := range slices.Sorted(maps.Keys(specs)) {
			pod := futurePod{workload: s, Pod: &corev1.Pod{Spec: *specs[name].DeepCopy(), ObjectMeta: metav1.ObjectMeta{
				Namespace: s.Object.GetNamespace(), Name: name, Labels: template.Meta.Labels,
				OwnerReferences: []metav1.OwnerReference{{UID: s.Original().GetUID()}},
			}}}
			if pod.Spec.NodeName != "" {
				pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: pod.Spec.NodeName}
			}
			for _, claim := range podspec.Claims(&pod.Spec) {
				if v := external[claimKey(pod.Namespace, claim)]; v != nil {
					pod.volumes = append(pod.volumes, v)
				}
			}
			out = append(out, pod)
		}
	}
	return out
}

// relaxation specifies which scheduling constraints of an unschedulable Pod are ignored.
type relaxation int

const (
	exact         relaxation = iota
	noPodAffinity            // the Pods that the affinity refers to do not exist yet
	nodeRulesOnly            // keep only selectors, node affinity and tolerations
	anyNode
)

func (p futurePod) relaxed(level relaxation) *corev1.Pod {
	pod := p.DeepCopy()
	if a := pod.Spec.Affinity; a != nil && level >= noPodAffinity {
		a.PodAffinity = nil
	}
	if level >= nodeRulesOnly {
		pod.Spec = corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Affinity: pod.Spec.Affinity, Tolerations: pod.Spec.Tolerations}
		if a := pod.Spec.Affinity; a != nil {
			a.PodAntiAffinity = nil
		}
	}
	if level == anyNode {
		pod.Spec = corev1.PodSpec{Tolerations: pod.Spec.Tolerations}
	}
	return pod
}

// mountableNodes returns the nodes that can mount the unmanaged volumes of all the Pods. A nil
// result means that every node can.
func mountableNodes(pods ...futurePod) *scheduling.Reach {
	var volumes []*corev1.PersistentVolume
	for _, p := range pods {
		volumes = append(volumes, p.volumes...)
	}
	if len(volumes) == 0 {
		return nil
	}
	return &scheduling.Reach{Text: "access to volume " + volumes[0].Name, From: func(node string, labels map[string]string) bool {
		return !slices.ContainsFunc(volumes, func(v *corev1.PersistentVolume) bool { return !storage.Reaches(v, node, labels) })
	}}
}

// findUnschedulable reports the workloads that match no node of this cluster.
func (r *restore) findUnschedulable(pods []futurePod, dataNodes map[*corev1.Pod]string) error {
	reported := map[*manifest.Saved]bool{}
	for _, p := range pods {
		if reported[p.workload] {
			continue
		}
		choices, err := r.Cfg.Simulate([][]*corev1.Pod{{p.relaxed(nodeRulesOnly)}}, []scheduling.Claim{{Reach: mountableNodes(p)}})
		if err != nil {
			return err
		}
		if choices[0].Refused == nil {
			continue
		}
		reported[p.workload] = true
		ref := backend.RefOf(p.workload.Key())
		edit := fmt.Sprintf("\"skein edit %s/%s%s\"", ref.GetKind(), ref.GetName(), backend.NamespaceFlag(ref.GetNamespace()))
		reason := describe(p.workload.Object) + " matches no node: " + choices[0].Refused.String()
		hint := "label a node with \"skein label node\", or change the workload with " + edit
		if missing := r.missingNodes(p); len(missing) > 0 {
			reason = fmt.Sprintf("%s must run on node %s, which is not in this cluster", describe(p.workload.Object), strings.Join(missing, " or "))
			hint = "join a node with that name, name another node with " + edit + ", or restore again with --replace --node NAME"
		}
		if node := dataNodes[p.Pod]; node != "" {
			hint = fmt.Sprintf("the workload's data is on node %s; allow the workload to run there with %s, or move the "+
				"data with \"skein volume move\"", node, edit)
		}
		hint = cmp.Or(r.inPlaceHint(p, dataNodes[p.Pod]), hint)
		if !needsNode(p.workload) {
			r.warn("%s", reason)
			continue
		}
		r.out.Unschedulable = append(r.out.Unschedulable, &skeinv1.UnschedulableWorkload{Object: ref, Reason: reason, Hint: hint})
	}
	return nil
}

// needsNode reports whether a workload needs a matching node to become ready. A workload that runs
// on every matching node does not.
func needsNode(s *manifest.Saved) bool {
	if s.Kind.Scale != nil {
		if replicas := *s.Kind.Scale(s.Object); replicas != nil && *replicas == 0 {
			return false
		}
	}
	return becomesReady(s) && s.Kind.OnDrain != kind.DrainLeaves
}

// missingNodes returns the names of the nodes that a Pod or its volumes require but that are not in
// this cluster.
func (r *restore) missingNodes(p futurePod) []string {
	names := []string{p.Spec.NodeSelector[corev1.LabelHostname]}
	if a := p.Spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, e := range slices.Concat(term.MatchExpressions, term.MatchFields) {
				if (e.Key == corev1.LabelHostname || e.Key == metav1.ObjectNameField) && e.Operator == corev1.NodeSelectorOpIn {
					names = append(names, e.Values...)
				}
			}
		}
	}
	for _, v := range p.volumes {
		names = append(names, storage.VolumeNode(v))
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, exists := r.Node(name)
		return name == "" || exists
	})
}

// units merges the groups that a Pod uses together into placement units. A unit that already has
// data stays on the node that holds the data.
func (r *restore) units(pods []futurePod) ([]*placementUnit, error) {
	sizes := map[state.Key]int64{}
	reserved := map[state.Key]int64{}
	for _, c := range all[*corev1.PersistentVolumeClaim](r.objects) {
		sizes[object.KeyOf(c)] = c.Spec.Resources.Requests.Storage().Value()
		reserved[object.KeyOf(c)] = storage.ReservedBytes(c)
	}

	var units []*placementUnit
	byClaim := map[state.Key]*placementUnit{}
	for _, g := range r.groups {
		u := &placementUnit{groups: []*skeinv1.RestoreGroup{g}}
		units = append(units, u)
		for _, name := range g.GetClaims() {
			key := claimKey(g.GetNamespace(), name)
			byClaim[key] = u
			_, volume, err := r.current(key)
			if err != nil {
				return nil, err
			}
			if volume == nil {
				u.size += sizes[key]
				u.reserved += reserved[key]
			} else if node, ok := r.Node(storage.VolumeNode(volume)); ok && core.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionTrue {
				u.node = node.Name
			}
		}
	}
	for _, p := range pods {
		var into *placementUnit
		for _, name := range podspec.Claims(&p.Spec) {
			u := byClaim[claimKey(p.Namespace, name)]
			switch {
			case u == nil || u == into:
			case into == nil:
				into = u
				into.pods = append(into.pods, p)
			default:
				into.absorb(u, byClaim)
			}
		}
	}
	return slices.DeleteFunc(units, func(u *placementUnit) bool { return len(u.groups) == 0 }), nil
}

func (u *placementUnit) absorb(other *placementUnit, byClaim map[state.Key]*placementUnit) {
	for _, g := range other.groups {
		for _, name := range g.GetClaims() {
			byClaim[claimKey(g.GetNamespace(), name)] = u
		}
	}
	u.groups = append(u.groups, other.groups...)
	u.pods = append(u.pods, other.pods...)
	u.size += other.size
	u.reserved += other.reserved
	if u.node == "" {
		u.node = other.node
	}
	*other = placementUnit{}
}

// chooseNodes assigns a node to every unit. It relaxes the constraints of units that fit nowhere,
// because restoring data to the wrong node is better than not restoring it, and the data can be
// moved later.
func (r *restore) chooseNodes(units []*placementUnit) error {
	// The scheduler already counts the Pods of workloads that exist.
	units = slices.DeleteFunc(slices.Clone(units), func(u *placementUnit) bool {
		return u.node != "" && slices.ContainsFunc(u.pods, func(p futurePod) bool {
			_, exists := r.Cfg.Consensus.Store().Get(p.workload.Key())
			return exists
		})
	})
	levels := make([]relaxation, len(units))
	for {
		groups := make([][]*corev1.Pod, len(units))
		volumes := make([]scheduling.Claim, len(units))
		for i, u := range units {
			groups[i], volumes[i] = u.request(levels[i])
		}
		choices, err := r.Cfg.Simulate(groups, volumes)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(choices, lacksSpace) && dropDefaultSizes(units) {
			continue
		}

		done := true
		for i, u := range units {
			data := u.groups[0].GetNamespace() + "/" + u.groups[0].GetClaims()[0]
			switch {
			case u.node != "":
			case choices[i].Refused == nil:
				u.node = choices[i].Node
				if levels[i] == anyNode {
					r.warn("no node matches the Pods that use %s; restoring the data to node %s (you can move it "+
						"later with \"skein volume move\")", data, u.node)
				}
			case levels[i] == anyNode:
				return refuse(`run "skein node ls" to check the nodes`, "no node can store the data of %s: %s; nothing was changed", data, choices[i].Refused)
			default:
				levels[i]++
				done = false
			}
		}
		if done {
			return nil
		}
	}
}

func lacksSpace(c scheduling.Choice) bool {
	return c.Refused != nil && slices.ContainsFunc(c.Refused.Reasons, func(r scheduling.Reason) bool { return r.Filter == scheduling.Space })
}

// dropDefaultSizes reduces the units to their reservations, and reports whether that changed any.
func dropDefaultSizes(units []*placementUnit) (changed bool) {
	for _, u := range units {
		changed = changed || u.size != u.reserved
		u.size = u.reserved
	}
	return changed
}

func (u *placementUnit) request(level relaxation) ([]*corev1.Pod, scheduling.Claim) {
	volume := scheduling.Claim{Node: u.node, Unsized: u.size == 0}
	if level < nodeRulesOnly { // the data may be much smaller than the claims request
		volume.Size = u.size
	}
	if level < anyNode {
		volume.Reach = mountableNodes(u.pods...)
	}
	if len(u.pods) == 0 {
		return []*corev1.Pod{{}}, volume
	}
	pods := make([]*corev1.Pod, len(u.pods))
	for i, p := range u.pods {
		pods[i] = p.relaxed(level)
	}
	return pods, volume
}
