package releases

import (
	"context"
	"maps"
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// interruptTrial aborts a trial that no client is watching, because a user is about to apply changes.
func (c *Controller) interruptTrial(ctx context.Context, key state.Key, user string) error {
	return c.histories.Update(ctx, key, func(h *history.Copy) error {
		if !c.conflicts.HasUnwatchedTrial(h.History) {
			return nil
		}
		return c.histories.AbortTrial(ctx, h, user+" is applying another release")
	})
}

// hasOwnChanges reports whether a draft differs from both versions of a release in progress. It ignores
// Jobs, whose names follow the live project. A request without own changes can only be delayed.
func (c *Controller) hasOwnChanges(ctx context.Context, h *history.Copy, req checkedRequest, d *draft) (bool, error) {
	head := h.Head()
	inProgress := h.Trial.Undecided() || history.RunsUpdate(h.History)
	if !inProgress {
		return false, nil
	}
	before, err := c.histories.ReadContent(h, head.Number-1)
	if err != nil {
		return false, err
	}

	// The live objects lack the changes of the steps that have not begun.
	submitted := &write.Submitted{}
	if h.Run.Active() && len(h.Run.Updates) == 0 {
		submitted, err = c.writer.SubmittedSource(ctx, h, write.ClusterActor(head.User))
		if err != nil {
			return false, err
		}
	}
	onTrial := submitted.Objects()
	requested := req.objects()

	known := append(plan.ListImages(before), head.Images...)
	isNewImage := func(image release.Image) bool { return !slices.Contains(known, image) }
	isNewFile := func(files *skeinv1.LocalFiles) bool {
		claim := before.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: files.GetClaim()})
		isAccepted := maps.Equal(files.GetIndex(), write.FilesOf(claim).GetIndex())
		isOnTrial := maps.Equal(files.GetIndex(), submitted.Files(files.GetClaim()).GetIndex())
		return !files.GetRecordOnly() && !isAccepted && !isOnTrial
	}
	isNewDeletion := func(change release.Change) bool {
		isOnTrial := len(onTrial) > 0 && onTrial.Find(change.Ref) == nil
		return change.Kind != object.KindJob && before.Find(change.Ref) != nil && !isOnTrial
	}
	isNewWrite := func(change release.Change) bool {
		desired := d.Desired.Find(change.Ref)
		isKnown := hasSameEffect(desired, before.Find(change.Ref)) || hasSameEffect(desired, d.Live.Find(change.Ref))
		isOnTrial := hasSameEffect(requested.Find(change.Ref), onTrial.Find(change.Ref))
		return change.Kind != object.KindJob && !isKnown && !isOnTrial
	}

	services := slices.DeleteFunc(slices.Clone(d.Desired), func(obj object.Object) bool { return plan.RefOf(obj).Kind == object.KindJob })
	changesInputs := slices.ContainsFunc(plan.ListImages(services), isNewImage) || slices.ContainsFunc(req.GetFiles(), isNewFile)
	changesObjects := slices.ContainsFunc(d.Writes, isNewWrite) || slices.ContainsFunc(d.Deletes, isNewDeletion)
	return changesInputs || changesObjects, nil
}

// hasSameEffect compares the templates of workloads apart from their digests, and other objects apart
// from their metadata and status. Either may be nil.
func hasSameEffect(obj, other object.Object) bool {
	if obj == nil || other == nil {
		return false
	}
	if object.KindOf(obj).PodTemplate != nil {
		return plan.ProgramOf(imageupdate.WithoutDigests(obj)) == plan.ProgramOf(imageupdate.WithoutDigests(other))
	}
	return reflect.DeepEqual(bodyOf(obj), bodyOf(other))
}

func bodyOf(obj object.Object) map[string]any {
	fields, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(obj) // all kinds of a project can be converted
	for _, name := range []string{"apiVersion", "kind", "metadata", "status"} {
		delete(fields, name)
	}
	return fields
}
