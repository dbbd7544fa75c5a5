package imageupdate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Source is the write.Source of an update. It edits the live objects, so that they keep all other values.
type Source struct {
	*Converter
	namespace string
	updates   []release.DigestUpdate
	earlier   plan.Objects // includes the Jobs that are replaced
}

// SourceOf returns the Source of a History's run.
func (c *Converter) SourceOf(h *history.Copy) (*Source, error) {
	s := &Source{Converter: c, namespace: h.Namespace, updates: h.Run.Updates}

	// A Job that is still running is deleted before its successor is created.
	var err error
	if before := h.Numbered(h.Run.Number - 1); before != nil && before.ContentSize > 0 {
		s.earlier, err = c.histories.ReadContent(h, before.Number)
	} else {
		s.earlier, err = c.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	}
	return s, err
}

// Objects returns the project as it will be after an update that has not begun.
func (c *Converter) Objects(h *history.Copy) (plan.Objects, error) {
	objects, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil {
		return nil, err
	}

	for _, update := range h.Run.Updates {
		ref := release.Ref{Kind: update.Workload.Kind, Name: cmp.Or(update.Replaces, update.Workload.Name)}
		workload := objects.Find(ref)
		if workload == nil {
			return nil, history.Refuse(applyhint.Run(h.Namespace), "%s no longer exists", observe.KeyOf(h.Namespace, ref))
		}

		workload.SetName(update.Workload.Name)
		if err := setDigests(workload, update); err != nil {
			return nil, err
		}
	}
	return objects, nil
}

func (*Source) Files(string) *skeinv1.LocalFiles { return nil }

func (s *Source) Write(ctx context.Context, user write.Actor, writes, deletes []release.Change) ([]store.Result, error) {
	results, err := s.changeAll(ctx, user, store.Options{}, writes, deletes)
	if err != nil {
		return nil, err
	}
	user.Audit(results)
	return results, nil
}

// dryRun returns a result for each object of the project, as the dry run of an apply does.
func (s *Source) dryRun(ctx context.Context, submitter *release.Submitter) ([]store.Result, error) {
	user, err := s.Actor(ctx, submitter)
	if err != nil {
		return nil, err
	}

	var writes, deletes []release.Change
	for _, update := range s.updates {
		writes = append(writes, release.Change{Ref: update.Workload})
		if update.Replaces != "" {
			deletes = append(deletes, release.Change{Ref: release.Ref{Kind: object.KindJob, Name: update.Replaces}})
		}
	}
	results, err := s.changeAll(ctx, user, store.Options{DryRun: true}, writes, deletes)
	if err != nil {
		return nil, err
	}

	for i := range results {
		if plan.HasChange(deletes, observe.RefOf(results[i].Key)) {
			results[i].Action = store.Pruned
		}
	}
	for _, obj := range s.earlier {
		if ref := plan.RefOf(obj); !plan.HasChange(writes, ref) && !plan.HasChange(deletes, ref) {
			results = append(results, store.Result{Key: object.KeyOf(obj), Action: manifest.Unchanged, Object: obj})
		}
	}
	return results, nil
}

func (s *Source) changeAll(ctx context.Context, user write.Actor, opt store.Options, writes, deletes []release.Change) ([]store.Result, error) {
	var changes []store.Change
	for _, update := range s.updates {
		if plan.HasChange(writes, update.Workload) {
			changes = append(changes, s.changeFor(update))
		}
	}
	for _, change := range deletes {
		changes = append(changes, write.Deletion(observe.KeyOf(s.namespace, change.Ref)))
	}

	for _, change := range changes {
		verb := s.writer.VerbFor(change.Key)
		if change.Delete != nil {
			verb = "delete"
		}
		if err := user.Can(authz.OnKey(verb, change.Key)); err != nil {
			return nil, err
		}
	}
	return s.writer.Store().ChangeAll(ctx, user.Writer, opt, changes)
}

func (s *Source) changeFor(update release.DigestUpdate) store.Change {
	isJob := update.Replaces != ""
	edit := func(live object.Object) (object.Object, error) {
		switch {
		case !isJob:
			return live, setDigests(live, update)
		case live == nil:
			return s.newJob(update)
		}
		return nil, nil // an earlier attempt has created it
	}
	return store.Change{Key: observe.KeyOf(s.namespace, update.Workload), MustExist: !isJob, Edit: edit}
}

// newJob returns a copy of the Job that an update replaces, with the new digests.
func (s *Source) newJob(update release.DigestUpdate) (object.Object, error) {
	old, ok := s.earlier.Find(release.Ref{Kind: object.KindJob, Name: update.Replaces}).(*batchv1.Job)
	if !ok {
		return nil, history.Refuse(applyhint.Run(s.namespace), "job/%s no longer exists", update.Replaces)
	}

	job := &batchv1.Job{TypeMeta: old.TypeMeta, Spec: *old.Spec.DeepCopy()}
	job.ObjectMeta = metav1.ObjectMeta{Namespace: s.namespace, Name: update.Workload.Name, Labels: old.Labels, Annotations: maps.Clone(old.Annotations)}
	delete(job.Annotations, autoupdate.AnnotationReplacedData)
	if update.ReplacedData != "" {
		metav1.SetMetaDataAnnotation(&job.ObjectMeta, autoupdate.AnnotationReplacedData, update.ReplacedData)
	}
	if err := setDigests(job, update); err != nil {
		return nil, err
	}

	m := manifest.Manifest{Kind: *object.KindOf(job), Object: job} // records its keys, as an apply does
	return m.Create(s.term.UID(), s.live.Now())
}

func setDigests(workload object.Object, update release.DigestUpdate) error {
	text, err := json.Marshal(update.Digests)
	if err != nil {
		return fmt.Errorf("encode the digests: %w", err)
	}

	template, _ := object.PodTemplateOf(workload)
	metav1.SetMetaDataAnnotation(template.Meta, object.AnnotationImageDigests, string(text))
	if update.RestartWith != "" {
		metav1.SetMetaDataAnnotation(template.Meta, autoupdate.AnnotationRestartWith, update.RestartWith)
	}

	if !maps.Equal(digestsOf(workload), update.Digests) {
		return history.Refuse("", "service %s has received an invalid digest", plan.ServiceOf(workload))
	}
	return nil
}
