package clusterbackups

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// Volumes are replaced one at a time, and a member of a replicated database that still runs would
// copy its newer data to the restored ones. A restore therefore holds all claims, stops their Pods,
// and releases the claims when all data is in place. No Pod starts on a held claim, whichever
// controller or operator creates it. The hold is stored, so it outlasts an interrupted restore.

// stopSlack is how long after the end of its grace period a Pod may take to stop.
const stopSlack = core.StopExtension + time.Minute

// holder returns the ID of the backup whose restore holds a claim, or "". claim may be nil.
func holder(claim *corev1.PersistentVolumeClaim) string {
	if claim == nil {
		return ""
	}
	return claim.Annotations[backup.AnnotationRestoring]
}

// annotate sets an annotation, or removes it if value is empty.
func annotate(obj object.Object, key, value string) {
	annotations := obj.GetAnnotations()
	if value == "" {
		delete(annotations, key)
		return
	}
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[key] = value
	obj.SetAnnotations(annotations)
}

// clearStops undoes the effects of a restore that was unfinished when the objects were saved.
func (list objects) clearStops() {
	for _, obj := range list {
		unhold(obj)
		if n := backup.StoppedReplicas(obj, object.KindOf(obj).Scale); n > 0 {
			*object.KindOf(obj).Scale(obj) = &n
		}
		annotate(obj, backup.AnnotationStoppedReplicas, "")
		if template, ok := object.PodTemplateOf(obj); ok {
			delete(template.Spec.NodeSelector, labelNoNode)
		}
	}
}

func (r *restore) edit(ctx context.Context, key state.Key, change func(object.Object)) error {
	_, err := r.Store.Change(ctx, r.Writer(ctx).From(store.FromRestore), store.Options{}, store.Change{Key: key, Edit: func(live object.Object) (object.Object, error) {
		if live != nil {
			change(live)
		}
		return live, nil
	}})
	return err
}

// stop holds the claims whose data is about to be replaced, and waits until no Pod uses them or the host
// paths that the nodes hold.
func (r *restore) stop(ctx context.Context, workloads []*manifest.Saved) error {
	if err := r.checkHostPathUsers(); err != nil {
		return err
	}
	for key := range r.held {
		if err := r.edit(ctx, key, r.hold); err != nil {
			return err
		}
	}
	if err := r.listUsers(); err != nil {
		return err
	}
	if err := r.stopChanged(ctx, workloads); err != nil {
		return err
	}
	if err := r.stopOrphans(ctx); err != nil {
		return err
	}
	watch := r.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod}, state.Selector{Kind: object.KindNode})
	defer watch.Close()
	var timeout <-chan time.Time
	for {
		pods, err := r.runningUsers()
		if err != nil || len(pods) == 0 {
			return err
		}
		if err := r.deletePods(ctx, pods); err != nil {
			return err
		}
		if timeout == nil {
			timeout = time.After(longestGrace(pods) + stopSlack)
		}
		select {
		case <-watch.C():
		case <-timeout:
			return refuse(`run "skein explain pod/`+pods[0].Name+` -n `+pods[0].Namespace+`" to see why`, "%s has not stopped; no data was replaced", describe(pods[0]))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func longestGrace(pods []*corev1.Pod) time.Duration {
	seconds := int64(corev1.DefaultTerminationGracePeriodSeconds)
	for _, pod := range pods {
		if grace := pod.Spec.TerminationGracePeriodSeconds; grace != nil {
			seconds = max(seconds, *grace)
		}
	}
	return time.Duration(min(seconds, 24*60*60)) * time.Second
}

func (r *restore) deletePods(ctx context.Context, pods []*corev1.Pod) error {
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil {
			continue
		}
		key := object.KeyOf(pod)
		_, err := r.Store.Change(ctx, r.Writer(ctx).From(store.FromRestore), store.Options{}, store.Deletion(key, store.DeleteOptions{UID: string(pod.UID)}))
		if row, exists := r.Cfg.Consensus.Store().Get(key); err != nil && exists && row.UID == string(pod.UID) {
			return err
		}
	}
	return nil
}

// users returns the unfinished Pods that use any of the claims.
func (r *restore) users(claims map[state.Key]bool) (pods []*corev1.Pod, _ error) {
	namespaces := map[string]bool{}
	for key := range claims {
		namespaces[key.Namespace] = true
	}
	for _, namespace := range slices.Sorted(maps.Keys(namespaces)) {
		list, err := listOf[corev1.Pod](r.Server, object.KindPod, namespace)
		if err != nil {
			return nil, err
		}
		pods = append(pods, slices.DeleteFunc(list, func(pod *corev1.Pod) bool {
			return core.PodFinished(pod) || !slices.ContainsFunc(core.Claims(pod), func(name string) bool { return claims[claimKey(namespace, name)] })
		})...)
	}
	return pods, nil
}

// runningUsers returns the Pods that must stop. It omits those on lost nodes, which cannot confirm
// that they have; the restore of their volume warns about them.
func (r *restore) runningUsers() ([]*corev1.Pod, error) {
	pods, err := r.users(r.held)
	if err != nil {
		return nil, err
	}
	onHost, err := r.hostPathUsers()
	for _, pod := range onHost {
		if !slices.ContainsFunc(pods, func(other *corev1.Pod) bool { return other.UID == pod.UID }) {
			pods = append(pods, pod)
		}
	}

	return slices.DeleteFunc(pods, func(pod *corev1.Pod) bool {
		node, scheduled := r.Node(pod.Spec.NodeName)
		return !scheduled || core.PodStopped(pod) || core.NodeStatus(node) == "Lost"
	}), err
}

// listUsers adds the Pods that must stop to the response.
func (r *restore) listUsers() error {
	pods, err := r.runningUsers()
	for _, pod := range pods {
		r.out.StoppedPods = append(r.out.StoppedPods, pod.Namespace+"/"+pod.Name)
	}
	return err
}

// stopChanged scales a workload to zero if it differs from the backup and its data is about to be
// replaced. Otherwise the workload's current version could start on the restored data, and might
// migrate that data. The last phase of the restore brings back the templates and replica counts.
func (r *restore) stopChanged(ctx context.Context, workloads []*manifest.Saved) error {
	for _, s := range workloads {
		var stop func(object.Object)
		switch {
		case s.Kind.Scale != nil:
			stop = r.scaleToZero
		case s.Kind.Pods.RollOut == object.Yes:
			stop = r.deselectNodes
		default:
			continue
		}

		action, err := r.action(s)
		if err != nil {
			return err
		}
		if action == manifest.Unchanged || action == manifest.Created || action == actionKept {
			continue
		}
		if err := r.edit(ctx, s.Key(), stop); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) scaleToZero(obj object.Object) {
	replicas := object.KindOf(obj).Scale(obj)
	if *replicas == nil || **replicas == 0 {
		return
	}
	if !r.usesReplacedData(obj) {
		return
	}

	annotate(obj, backup.AnnotationStoppedReplicas, strconv.Itoa(int(**replicas)))
	*replicas = new(int32(0))
	if set, ok := obj.(*appsv1.StatefulSet); ok && set.Spec.PersistentVolumeClaimRetentionPolicy != nil {
		set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	}
}

// labelNoNode is a label that no node has.
const labelNoNode = "backup.skein.dev/stopped-by-restore"

// deselectNodes is scaleToZero for a DaemonSet. Its claims need no such step, because their holds last until
// its step of the last phase. The holds of host paths end after the first.
func (r *restore) deselectNodes(obj object.Object) {
	template, ok := object.PodTemplateOf(obj)
	if !ok || !r.usesSwitchedPath(obj) {
		return
	}

	spec := template.Spec
	if spec.NodeSelector == nil {
		spec.NodeSelector = map[string]string{}
	}
	spec.NodeSelector[labelNoNode] = "true"
}

// replacedClaims returns the claims that get the backup's data.
func (r *restore) replacedClaims() (keys []state.Key) {
	for _, g := range r.out.GetGroups() {
		for _, name := range g.GetClaims() {
			keys = append(keys, claimKey(g.GetNamespace(), name))
		}
	}
	return keys
}

// usesClaim reports whether obj is a workload whose Pods use a claim.
func usesClaim(obj object.Object, claim state.Key) bool {
	template, ok := object.PodTemplateOf(obj)
	if !ok || obj.GetNamespace() != claim.Namespace {
		return false
	}
	if set, ok := obj.(*appsv1.StatefulSet); ok {
		if _, owned := apps.OrdinalOfClaim(set, claim.Name); owned {
			return true
		}
	}
	return slices.Contains(podspec.Claims(template.Spec), claim.Name)
}

// release ends the hold on the claims in scope, except on those that only the workloads of later
// steps use.
func (r *restore) release(ctx context.Context, started, later []*manifest.Saved) error {
	if !r.req.GetReplace() {
		return nil
	}
	claims, err := listOf[corev1.PersistentVolumeClaim](r.Server, object.KindPersistentVolumeClaim, r.scope())
	if err != nil {
		return err
	}
	released := map[state.Key]bool{}
	for _, claim := range claims {
		uses := func(s *manifest.Saved) bool { return usesClaim(s.Object, object.KeyOf(claim)) }
		if holder(claim) == r.req.GetBackupId() && (slices.ContainsFunc(started, uses) || !slices.ContainsFunc(later, uses)) {
			released[object.KeyOf(claim)] = true
		}
	}
	if err := r.deleteOutdated(ctx, released); err != nil {
		return err
	}
	for key := range released {
		if err := r.edit(ctx, key, unhold); err != nil {
			return err
		}
	}
	return nil
}

// deleteOutdated deletes the waiting Pods that an owner created before this call restored the owner.
// It covers the owners that cannot be scaled to zero.
func (r *restore) deleteOutdated(ctx context.Context, claims map[state.Key]bool) error {
	pods, err := r.users(claims)
	if err != nil {
		return err
	}
	return r.deletePods(ctx, slices.DeleteFunc(pods, func(pod *corev1.Pod) bool {
		return pod.Spec.NodeName != "" || r.created[object.KeyOf(pod)] || !slices.ContainsFunc(pod.OwnerReferences, func(ref metav1.OwnerReference) bool { return r.updated[string(ref.UID)] })
	}))
}
