package claims

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// A SharedWrite is a claim that several replicas of a workload would write to, although the user has
// not declared that this is intended.
type SharedWrite struct {
	Claim    *corev1.PersistentVolumeClaim
	Replicas int32
	// Autoscaler is set if the workload has at most one replica now. Replicas is then the
	// autoscaler's maximum.
	Autoscaler string
}

// Blocked reports whether the claim admits only one Pod, so that the other replicas do not start.
func (w SharedWrite) Blocked() bool {
	return slices.Contains(w.Claim.Spec.AccessModes, corev1.ReadWriteOncePod)
}

// String names the risk and the ways to avoid it. It does not name the workload.
func (w SharedWrite) String() string {
	replicas := fmt.Sprintf("%d replicas", w.Replicas)
	verb := "write"
	remedy := "run one replica"
	if w.Autoscaler != "" {
		replicas = fmt.Sprintf("up to %s of horizontalpodautoscaler/%s", replicas, w.Autoscaler)
		verb = "would write"
		remedy = "delete the autoscaler"
	}
	if w.Blocked() {
		return fmt.Sprintf("%s need the claim %s, which allows only one Pod (ReadWriteOncePod), so the others stay Pending; %s", replicas, w.Claim.Name, remedy)
	}
	declare := fmt.Sprintf(`run "skein annotate pvc %s %s=true%s"`, w.Claim.Name, storage.AnnotationShared, describe.NamespaceFlag(w.Claim.Namespace))
	if kind, _, _ := strings.Cut(w.Claim.Annotations["compose.skein.dev/source"], ":"); kind == "volume" || kind == "name" {
		declare = `set "x-skein: {writers: many}" on the volume`
	}
	return fmt.Sprintf("%s %s to the claim %s at the same time, which corrupts a database or any other data that expects one writer; %s, or %s if the sharing is intended",
		replicas, verb, w.Claim.Name, remedy, declare)
}

// SharedWrites returns the claims that the replicas of a workload share. It returns none for other
// objects. The objects in pending take precedence over stored ones.
func SharedWrites(stored *state.Store, workload object.Object, pending []object.Object) (out []SharedWrite, err error) {
	kind := object.KindOf(workload)
	names := sharedClaims(workload)
	if len(names) == 0 {
		return nil, nil
	}
	found := SharedWrite{Replicas: 1}
	if replicas := *kind.Scale(workload); replicas != nil {
		found.Replicas = *replicas
	}
	if found.Replicas <= 1 {
		autoscalers, err := autoscalersOf(stored, object.KeyOf(workload), pending)
		if err != nil {
			return nil, err
		}
		for _, a := range autoscalers {
			if a.Spec.MaxReplicas > found.Replicas {
				found.Replicas = a.Spec.MaxReplicas
				found.Autoscaler = a.Name
			}
		}
	}
	if found.Replicas <= 1 {
		return nil, nil
	}
	for _, name := range names {
		obj, err := lookup.Object(stored, state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: workload.GetNamespace(), Name: name}, pending)
		if err != nil {
			return nil, err
		}

		found.Claim, _ = obj.(*corev1.PersistentVolumeClaim)
		if found.Claim != nil && (found.Blocked() || !storage.SharedOnPurpose(found.Claim)) {
			out = append(out, found)
		}
	}
	return out, nil
}

// sharedClaims returns the claims in which all replicas of a workload write to the same files.
func sharedClaims(workload object.Object) (names []string) {
	template, hasTemplate := object.PodTemplateOf(workload)
	if !hasTemplate || object.KindOf(workload).Scale == nil {
		return nil
	}
	written := map[string]bool{}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			// An expression usually gives each Pod its own directory.
			written[m.Name] = written[m.Name] || !m.ReadOnly && m.SubPathExpr == ""
		}
	}
	if set, ok := workload.(*appsv1.StatefulSet); ok {
		for i := range set.Spec.VolumeClaimTemplates {
			delete(written, set.Spec.VolumeClaimTemplates[i].Name) // the template replaces the volume
		}
	}
	options, _ := mountopts.Parse(template.Meta.Annotations[mountopts.Annotation]) // the node reports errors
	for _, v := range template.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && !c.ReadOnly && written[v.Name] && !options[v.Name].PerReplica && !slices.Contains(names, c.ClaimName) {
			names = append(names, c.ClaimName)
		}
	}
	return names
}

// autoscalersOf returns the pending and stored autoscalers that scale a workload.
func autoscalersOf(stored *state.Store, workload state.Key, pending []object.Object) (out []*autoscalingv2.HorizontalPodAutoscaler, err error) {
	candidates := slices.Clone(pending)
	for _, row := range stored.List(object.KindHorizontalPodAutoscaler, workload.Namespace, object.ScalesIndex(workload.Kind, workload.Name)) {
		obj, err := lookup.Object(stored, row.Key, pending)
		if err != nil {
			return nil, err
		}
		candidates = append(candidates, obj)
	}
	for _, obj := range candidates {
		if a, ok := obj.(*autoscalingv2.HorizontalPodAutoscaler); ok && lookup.ScaleTargetKey(a) == workload {
			out = append(out, a)
		}
	}
	return out, nil
}

// WarnSharedWrites warns about the shared claims of a changed workload, of the workload that a
// changed autoscaler scales, or of the workloads that use a changed claim.
func (ru *Rules) WarnSharedWrites(set *request.Set, i int) (out []string, err error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	workloads, err := ru.workloadsAffectedBy(set, i)
	if err != nil {
		return nil, err
	}
	for _, workload := range workloads {
		writes, err := SharedWrites(ru.Rows(), workload, set.Out.Objects)
		if err != nil {
			return nil, err
		}
		var before []SharedWrite
		if set.Edited != nil { // a command that edits something else does not repeat the warning
			old, err := lookup.Object(ru.Rows(), object.KeyOf(workload), nil)
			if err == nil && old != nil {
				before, err = SharedWrites(ru.Rows(), old, nil)
			}
			if err != nil {
				return nil, err
			}
		}
		for _, w := range writes {
			if !slices.ContainsFunc(before, func(old SharedWrite) bool { return old.String() == w.String() }) {
				out = append(out, object.KindOf(workload).Singular+"/"+workload.GetName()+": "+w.String())
			}
		}
	}
	return out, nil
}

// workloadsAffectedBy returns the workloads whose shared claims may depend on the object at index i
// of a set. It omits workloads that the set changes too, because those get their own warnings.
func (ru *Rules) workloadsAffectedBy(set *request.Set, i int) (out []object.Object, err error) {
	var keys []state.Key
	claim := ""
	switch obj := set.Out.Objects[i].(type) {
	case *autoscalingv2.HorizontalPodAutoscaler:
		keys = append(keys, lookup.ScaleTargetKey(obj))
	case *corev1.PersistentVolumeClaim:
		claim = obj.Name
		for _, kind := range object.Kinds() {
			if kind.Scale == nil {
				continue
			}
			for _, row := range ru.Rows().List(kind.Name, obj.Namespace, "") {
				keys = append(keys, row.Key)
			}
		}
	default:
		return []object.Object{obj}, nil
	}
	for _, key := range keys {
		if slices.ContainsFunc(set.Out.Results, func(r request.Result) bool { return r.Key == key && r.Action != manifest.Unchanged }) {
			continue
		}
		workload, err := lookup.Object(ru.Rows(), key, set.Out.Objects)
		if err != nil {
			return nil, err
		}
		if workload != nil && (claim == "" || slices.Contains(sharedClaims(workload), claim)) {
			out = append(out, workload)
		}
	}
	return out, nil
}

// CheckSoleUser rejects the change of a claim to ReadWriteOncePod while several Pods use it, because
// only the scheduler enforces that mode.
func (ru *Rules) CheckSoleUser(w *request.Write) error {
	next, _ := w.Next.(*corev1.PersistentVolumeClaim)
	old, _ := w.Old.(*corev1.PersistentVolumeClaim)
	if old == nil || slices.Equal(old.Spec.AccessModes, next.Spec.AccessModes) || !slices.Contains(next.Spec.AccessModes, corev1.ReadWriteOncePod) {
		return nil
	}
	var users []string
	for _, row := range ru.Rows().List(object.KindPod, next.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), next.Name) {
			users = append(users, pod.Name)
		}
	}
	if len(users) <= 1 {
		return nil
	}
	slices.Sort(users)
	return reject.WithField("spec.accessModes", reject.Errorf(reject.Refused, `stop all Pods but one first, for example with "skein scale"`,
		"persistentvolumeclaim %q cannot be limited to one writer: %d Pods use it, such as %s and %s; nothing was changed", next.Name, len(users), users[0], users[1]))
}
