package pathmoves

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/text/bytesize"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	retryInterval = 2 * time.Second
	// stopTimeout is how long a Pod may take to stop after its grace period.
	stopTimeout = 10 * time.Minute
	// minClaimSize is the size of a Compose project's claims. It does not limit their volumes.
	minClaimSize = 10 << 30
	// maxAttempts limits how often a transaction is planned again after a conflict.
	maxAttempts = 10
	maxNotes    = 40
)

// errSuperseded means that a move is no longer in the phase for which a change was planned.
var errSuperseded = errors.New("the move has changed")

// A failure ends an attempt. Its text is meant for the user.
type failure string

func (f failure) Error() string { return string(f) }

// errorText returns the message that the user sees for err.
func (c *Controller) errorText(ctx context.Context, err error) string {
	if f, ok := errors.AsType[failure](err); ok {
		return f.Error()
	}
	return c.cfg.API.ErrorText(ctx, err)
}

// A run is one attempt to continue a move from its present phase.
type run struct {
	*Controller
	project *placement.ProjectPlacement
	move    *inplace.Move
	notes   []string // stored with the next phase
	// nodeFailed means that the node itself has reported that it cannot copy a path.
	nodeFailed bool
}

func (r *run) report(summary, transfer string) {
	r.activity.Store(r.project.Namespace, Activity{summary, transfer})
}

func (r *run) reportCopy(summary string, read, total int64) {
	if total > 0 {
		r.report(summary, fmt.Sprintf("%s: %s of %s", summary, bytesize.BinaryWithUnit(min(read, total)), bytesize.BinaryWithUnit(total)))
	}
}

func (r *run) stepOf(v inplace.Volume) Step {
	step := &skeinv1.PathStep{Namespace: r.project.Namespace, Move: r.move.ID, Phase: string(r.move.Phase), Path: v.Path}
	return Step{PathStep: step, Node: r.project.Spec.Node, Volume: v}
}

// node returns the node of the project, if that is in the cluster.
func (r *run) node() (_ *corev1.Node, exists bool) {
	row, exists := r.cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: r.project.Spec.Node})
	if !exists {
		return nil, false
	}
	node, err := object.Decode[corev1.Node](row)
	return node, err == nil
}

func (r *run) claimKey(name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: r.project.Namespace, Name: name}
}

func (r *run) step(ctx context.Context) error {
	if _, exists := r.node(); !exists && r.move.Phase != inplace.Finishing {
		return r.abandon(ctx)
	}

	switch r.move.Phase {
	case inplace.Syncing, inplace.Stopping, inplace.Copying:
		copyAll := r.copyIn
		if r.move.Back {
			copyAll = r.copyAllBack
		}
		err := copyAll(ctx)
		if err == nil || r.mayPass(ctx, err) {
			return err
		}
		return r.advance(ctx, inplace.Canceling, func(p *placement.ProjectPlacement) ([]*logv1.Op, error) {
			p.Status.Move.Error = kind.ClipTo(r.errorText(ctx, err), 1000)
			p.Status.Move.Notes = nil // they describe the result
			return nil, nil
		})
	case inplace.Placing:
		if err := r.settleAll(ctx); err != nil {
			return err
		}
		return r.advance(ctx, inplace.Finishing, r.switchWorkloads)
	case inplace.Canceling:
		return r.cancel(ctx)
	default:
		return r.finish(ctx)
	}
}

// mayPass reports whether the copy should be repeated after an error. A move back does not wait for a node,
// because the services can run on their volumes meanwhile.
func (r *run) mayPass(ctx context.Context, err error) bool {
	if isTransient(ctx, err) {
		return true
	}
	if r.move.Back || r.nodeFailed {
		return false
	}

	node, exists := r.node()
	isDown := exists && core.NodeStatus(node) != "Ready"
	return isDown || r.cfg.API.IsUnavailable(err)
}

func isTransient(ctx context.Context, err error) bool {
	interrupted := ctx.Err() != nil || errors.Is(err, errSuperseded) || errors.As(err, new(*state.ConflictError))
	return interrupted || errors.Is(err, consensus.ErrNotLeader) || errors.Is(err, consensus.ErrUncertain)
}

// advance stores the next phase. also may change the placement, and returns more operations. It may be nil.
func (r *run) advance(ctx context.Context, next inplace.Phase, also func(*placement.ProjectPlacement) ([]*logv1.Op, error)) (err error) {
	for range maxAttempts {
		err = r.tryAdvance(ctx, next, also)
		if !errors.As(err, new(*state.ConflictError)) {
			break
		}
	}
	return err
}

func (r *run) tryAdvance(ctx context.Context, next inplace.Phase, also func(*placement.ProjectPlacement) ([]*logv1.Op, error)) (err error) {
	p := r.moving(r.project.Namespace)
	if p == nil || p.Status.Move.ID != r.move.ID || p.Status.Move.Phase != r.move.Phase {
		return errSuperseded
	}

	var ops []*logv1.Op
	if also != nil {
		ops, err = also(p)
		if err != nil {
			return err
		}
	}

	move := p.Status.Move
	move.Phase = next
	move.Notes = append(move.Notes, r.notes...)
	move.Notes = move.Notes[:min(len(move.Notes), maxNotes)]
	put, err := object.Put(p, object.Version(p))
	if err != nil {
		return err
	}
	if _, err := r.cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: append(ops, put)}); err != nil {
		return err
	}

	r.move = move
	r.notes = nil
	return nil
}

func (r *run) copyAllBack(ctx context.Context) error {
	if err := r.stopPods(ctx); err != nil {
		return err
	}
	for _, v := range r.move.Volumes {
		if err := r.copyBack(ctx, v); err != nil {
			return err
		}
	}
	return r.advance(ctx, inplace.Placing, nil)
}

// stopPods deletes the Pods that use the data, and waits for them. Their replacements cannot mount it: a node
// receives them after the placement that holds it.
func (r *run) stopPods(ctx context.Context) error {
	watch := r.cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod, Namespace: r.project.Namespace})
	defer watch.Close()

	pods, err := r.deletePods(ctx, func(pod *corev1.Pod) bool { return placement.UsesAny(&pod.Spec, r.move.Volumes) })
	if err != nil {
		return err
	}

	for _, pod := range pods {
		r.report("stopping pod/"+pod.Name, "")
		var grace time.Duration
		if seconds := pod.Spec.TerminationGracePeriodSeconds; seconds != nil {
			grace = time.Duration(*seconds) * time.Second
		}

		timeout := time.After(grace + stopTimeout)
		for r.mayRun(pod) {
			select {
			case <-watch.C():
			case <-ctx.Done():
				return ctx.Err()
			case <-timeout:
				return failure("pod/" + pod.Name + " has not stopped")
			}
		}
	}
	return nil
}

func (r *run) mayRun(deleted *corev1.Pod) bool {
	row, exists := r.cfg.Consensus.Store().Get(object.KeyOf(deleted))
	if !exists || row.UID != string(deleted.UID) {
		return false
	}
	pod, err := object.Decode[corev1.Pod](row)
	return err != nil || !core.PodStopped(pod)
}

// deletePods deletes the unfinished Pods of the namespace that match, and returns them.
func (r *run) deletePods(ctx context.Context, match func(*corev1.Pod) bool) ([]*corev1.Pod, error) {
	var pods []*corev1.Pod
	for _, row := range r.cfg.Consensus.Store().List(object.KindPod, r.project.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if !core.PodFinished(pod) && match(pod) {
			pods = append(pods, pod)
		}
	}

	for _, pod := range pods {
		if err := r.cfg.API.DeleteObject(ctx, object.KeyOf(pod)); err != nil {
			return nil, err
		}
	}
	return pods, nil
}

// newClaim returns the claim for a path. Where a node enforces its size, the data may double.
func newClaim(namespace string, v inplace.Volume) *corev1.PersistentVolumeClaim {
	size := max(minClaimSize, (2*v.Bytes>>30+1)<<30)
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: v.Claim, Labels: map[string]string{release.LabelProject: namespace, release.LabelComponent: "data"},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(size, resource.BinarySI)}},
		},
	}
}

func (r *run) copyBack(ctx context.Context, v inplace.Volume) error {
	summary := "copying persistentvolumeclaim/" + v.Claim + " to " + v.Path
	r.report(summary, "")
	return r.cfg.API.CopyBack(ctx, r.stepOf(v), func(read, total int64) { r.reportCopy(summary, read, total) })
}

func (r *run) settleAll(ctx context.Context) error {
	for _, v := range r.move.Volumes {
		notes, err := r.cfg.API.Settle(ctx, r.stepOf(v))
		if err != nil {
			return err
		}
		r.notes = append(r.notes, notes...)
	}
	return nil
}

// switchWorkloads records the new places in p, and returns the operations that make the workloads use them.
// It bypasses admission, which would keep the templates of finished Jobs as they are.
func (r *run) switchWorkloads(p *placement.ProjectPlacement) (ops []*logv1.Op, err error) {
	p.Status.Record(p.Status.Move)
	if !r.move.Back {
		ops, err = r.annotateClaims(p.Status.Move)
		if err != nil {
			return nil, err
		}
	}

	workloads, err := object.Workloads(r.cfg.Consensus.Store(), p.Namespace)
	if err != nil {
		return nil, err
	}
	for _, old := range workloads {
		next := object.KindOf(old).Shallow(old)
		if !p.Apply(templateOf(next)) {
			continue
		}

		next.SetGeneration(old.GetGeneration() + 1)
		if err := ownership.Follow(next, old, ownership.Writer{Time: r.cfg.Now()}); err != nil {
			return nil, fmt.Errorf("update %s: %w", object.KindOf(old).Singular+"/"+old.GetName(), err)
		}
		op, err := object.Put(next, object.Version(old))
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// annotateClaims returns the operations that give the new claims the annotations of a project's claims.
func (r *run) annotateClaims(move *inplace.Move) (ops []*logv1.Op, _ error) {
	for _, v := range move.Volumes {
		row, exists := r.cfg.Consensus.Store().Get(r.claimKey(v.Claim))
		if !exists {
			return nil, failure("persistentvolumeclaim/" + v.Claim + " was deleted")
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}

		source := r.project.Spec.SourceOf(v)
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, release.AnnotationSource, source)
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, storage.AnnotationDefaultSize, claim.Spec.Resources.Requests.Storage().String())
		op, err := object.Put(claim, row.Version)
		if err != nil {
			return nil, err
		}
		outdated, err := r.retireClaims(move, v, source)
		if err != nil {
			return nil, err
		}
		ops = append(append(ops, op), outdated...)
	}
	return ops, nil
}

// retireClaims returns the operations that take a path's source from its earlier claims, such as one that a
// move to Docker has left. A preview finds data by its source, and could get the outdated one.
func (r *run) retireClaims(move *inplace.Move, v inplace.Volume, source string) (ops []*logv1.Op, _ error) {
	for _, row := range r.cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, r.project.Namespace, "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if claim.Name == v.Claim || claim.Annotations[release.AnnotationSource] != source {
			continue
		}

		delete(claim.Annotations, release.AnnotationSource)
		op, err := object.Put(claim, row.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
		move.Notes = append(move.Notes, fmt.Sprintf(`persistentvolumeclaim/%s has older data of %s; to delete it, run "skein volume rm %s -n %s"`,
			claim.Name, v.Path, claim.Name, claim.Namespace))
	}
	return ops, nil
}

// cancel returns to the state before the move. The nodes then start the waiting Pods.
func (r *run) cancel(ctx context.Context) error {
	r.report("canceling", "")
	err := r.settleAll(ctx)
	switch {
	case err != nil && r.move.Back && ctx.Err() == nil: // the volumes are intact, and the node tries again
		r.cfg.Logger.Debug("cannot delete the incomplete copy of a host path", "namespace", r.project.Namespace, "err", err)
	case err != nil:
		return err
	case !r.move.Back:
		if err := r.deleteCopies(ctx); err != nil {
			return err
		}
	}
	return r.advance(ctx, inplace.Ended, nil)
}

// abandon ends a move whose node has left the cluster. It would otherwise block the project forever.
func (r *run) abandon(ctx context.Context) error {
	node := r.project.Spec.Node
	return r.advance(ctx, inplace.Ended, func(p *placement.ProjectPlacement) ([]*logv1.Op, error) {
		move := p.Status.Move
		move.Error = "node " + node + " was removed"
		move.Notes = nil
		for _, v := range move.Volumes {
			move.Notes = append(move.Notes, v.Path+" on "+node+" may have been renamed to "+v.Aside)
		}
		return nil, nil
	})
}

// deleteCopies deletes the claims and the Secrets of the move's paths.
func (r *run) deleteCopies(ctx context.Context) error {
	for _, u := range r.move.Uploads {
		if err := r.cfg.API.DeleteObject(ctx, state.Key{Kind: object.KindSecret, Namespace: r.project.Namespace, Name: u.Secret}); err != nil {
			return err
		}
	}
	for _, v := range r.move.Volumes {
		if err := r.cfg.API.DeleteObject(ctx, r.claimKey(v.Claim)); err != nil {
			return err
		}
	}
	return nil
}

// finish replaces the Pods that wait for the old place, and prepares the other claims of their services.
func (r *run) finish(ctx context.Context) error {
	r.report("starting the services", "")
	waits := func(pod *corev1.Pod) bool { // a rollout replaces the Pods that mount only uploads
		return placement.UsesAny(&pod.Spec, r.move.Volumes) && !r.project.Matches(templateOf(pod))
	}
	if _, err := r.deletePods(ctx, waits); err != nil {
		return err
	}
	if r.move.Back {
		if err := r.deleteCopies(ctx); err != nil {
			return err
		}
	}

	var requested []string
	for _, claim := range r.move.Claims {
		started, err := r.prepareClaim(ctx, claim)
		if err != nil && isTransient(ctx, err) {
			return err
		}
		if err != nil {
			r.notes = append(r.notes, "persistentvolumeclaim/"+claim+": "+r.cfg.API.ErrorWithHint(ctx, err).Error())
		}
		if started {
			requested = append(requested, claim)
		}
	}

	return r.advance(ctx, inplace.Ended, func(p *placement.ProjectPlacement) ([]*logv1.Op, error) {
		p.Status.Move.Claims = requested
		return nil, nil
	})
}

// prepareClaim starts mirroring a claim or, after a move back, moving it to the project's node. It reports
// whether the client should wait for the result.
func (r *run) prepareClaim(ctx context.Context, name string) (bool, error) {
	key := r.claimKey(name)
	pv := r.cfg.API.VolumeOf(key.Namespace, name)
	row, exists := r.cfg.Consensus.Store().Get(key)
	if pv == nil || !exists || !storage.IsManaged(pv) {
		return false, nil
	}
	claim, err := object.Meta(row)
	if err != nil {
		return false, err
	}

	switch node := r.project.Spec.Node; {
	case r.move.Back && storage.VolumeNode(pv) == node:
		return false, nil
	case r.move.Back:
		_, err := r.cfg.Volumes.MoveVolume(ctx, key, node)
		return err == nil, err
	case claim.GetAnnotations()[storage.AnnotationMirrored] == "false":
		r.notes = append(r.notes, "persistentvolumeclaim/"+name+" is marked as not mirrored, so its services cannot fail over")
		return false, nil
	}
	return true, r.cfg.Volumes.ConvertVolume(ctx, key, storage.ToMirrored)
}

func templateOf(obj object.Object) kind.PodTemplate {
	template, _ := object.PodTemplateOf(obj)
	return template
}
