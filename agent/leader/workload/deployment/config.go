package deployment

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A Revision keeps copies of the ConfigMaps and Secrets that its template refers to, and its Pods
// read those copies. Changing a ConfigMap or Secret therefore creates a new revision, which is
// rolled out and rolled back like any other revision.

// maxCopies limits the total size in bytes of a Revision's copies, because the copies are written
// in the same transaction as the Revision.
const maxCopies = 5 << 19

// configIndex tracks which Deployments refer to each ConfigMap and Secret, and which Revision owns
// each copy. The contents stay in the store.
type configIndex struct {
	readers map[state.Key]map[state.Key]struct{} // Deployments, by referenced object
	reads   map[state.Key][]state.Key            // each Deployment's references as of its last sync
	known   map[state.Key]content
}

// content is the hash of one version of a ConfigMap or Secret.
type content struct {
	version uint64
	hash    string
}

func newConfigs() configIndex {
	return configIndex{
		readers: map[state.Key]map[state.Key]struct{}{}, reads: map[state.Key][]state.Key{}, known: map[state.Key]content{},
	}
}

// putConfig handles a change to a ConfigMap or Secret. A nil row means that it was deleted.
func (d *Controller) putConfig(key state.Key, row *state.Row) error {
	if row == nil {
		delete(d.config.known, key)
	}
	if row == nil || object.CopyOf(row) == "" {
		d.enqueueReaders(key)
	}
	return nil
}

func (d *Controller) enqueueReaders(key state.Key) {
	for reader := range d.config.readers[key] {
		d.queue.Add(reader)
	}
}

// setReferences records the objects that Deployment d refers to, so that d is requeued when one of
// them changes. Every change to d triggers a sync, so the index is never stale.
func (c *configIndex) setReferences(d state.Key, keys []state.Key) {
	if slices.Equal(c.reads[d], keys) {
		return
	}
	for _, key := range c.reads[d] {
		if set := c.readers[key]; set != nil {
			delete(set, d)
			if len(set) == 0 {
				delete(c.readers, key)
				delete(c.known, key)
			}
		}
	}

	delete(c.reads, d)
	if len(keys) > 0 {
		c.reads[d] = keys
	}
	for _, key := range keys {
		if c.readers[key] == nil {
			c.readers[key] = map[state.Key]struct{}{}
		}
		c.readers[key][d] = struct{}{}
	}
}

// contentHash returns the hash of a row's contents, cached by version.
func (d *Controller) contentHash(row *state.Row) (string, error) {
	if existing, ok := d.config.known[row.Key]; ok && existing.version == row.Version {
		return existing.hash, nil
	}
	hash, err := object.ContentHash(d.Sealer)(row)
	if err != nil {
		d.Log.Error("cannot read configuration for a new revision", "kind", row.Key.Kind, "name", row.Key.Namespace+"/"+row.Key.Name, "err", err)
		return "", err
	}
	d.config.known[row.Key] = content{row.Version, hash}
	return hash, nil
}

// computeHash computes the hash of the desired revision.
func (e *rollout) computeHash() {
	e.hash = object.TemplateHash(&e.d.Spec.Template)
	keys := object.ConfigKeys(e.d)
	e.Controller.config.setReferences(e.row.Key, keys)
	if len(keys) == 0 {
		return
	}
	desired := object.DesiredRevisionOf(e.d, e.Store.Get, e.contentHash)
	e.config = desired.Config
	e.missing = desired.Missing
	e.exact = desired.Hash
	var same *revision // newest revision with the same template
	for _, rev := range e.revisions {
		if rev.hash == desired.Hash {
			e.hash = desired.Hash
			return
		}
		if rev.template == e.hash {
			same = rev
		}
	}
	switch {
	case same != nil && len(e.missing) > 0 && rollbackOf(e.d).Wanted != desired.Hash:
		e.hash = same.hash // keep running with the existing copies
	case same != nil && same.hash == same.template:
		// The revision was created before Revisions had config copies, so it gets copies of the
		// current ConfigMaps and Secrets.
		e.hash = same.hash
		e.adopts = same
	default:
		e.hash = desired.Hash
	}
}

// lacksConfig reports whether a missing ConfigMap or Secret prevents creating the desired Revision.
func (e *rollout) lacksConfig() bool { return len(e.missing) > 0 }

// largestObject returns the size in bytes of the Deployment or its largest Pod.
func (e *rollout) largestObject() int {
	size := len(e.row.Body)
	for _, rev := range e.revisions {
		size = controller.LargestOf(size, e.Cache.ByOwner[rev.uid])
	}
	return size
}

// copyLimit returns how many bytes of copies fit into a transaction with the rest of the step.
func (e *rollout) copyLimit() int { return min(maxCopies, controller.SpareBytes(e.largestObject())) }

// copyBytes returns an upper bound for the size of the copies that this step writes.
func (e *rollout) copyBytes() (size int) {
	if e.current != nil && e.current != e.adopts {
		return 0
	}
	for _, c := range e.config {
		if row, ok := e.Store.Get(state.Key{Kind: c.Kind, Namespace: e.d.Namespace, Name: c.Name}); ok {
			size += len(row.Body)
		}
	}
	return min(size, e.copyLimit())
}

// copyConfig adds copies of the ConfigMaps and Secrets of a new Revision to the proposal.
func (e *rollout) copyConfig(rev *object.Revision) error {
	rev.Spec.Config = slices.Clone(e.config)
	size := 0
	limit := e.copyLimit()
	for i := range rev.Spec.Config {
		c := &rev.Spec.Config[i]
		key := state.Key{Kind: c.Kind, Namespace: rev.Namespace, Name: c.Name}
		c.Copy = e.copyName(key, rev.Name)
		row, ok := e.Store.Get(key)
		if !ok { // the object is optional, and stays missing for this revision
			e.out.Ops = append(e.out.Ops, object.Check(key, 0))
			continue
		}

		size += len(row.Body)
		if size > limit {
			size -= len(row.Body)
			c.Copy = c.Name
			e.out.AddEvent(e.out.About, corev1.EventTypeWarning, "ConfigNotKept", "%s %s is too large to copy into revision %d; its Pods use the live object",
				c.Kind, c.Name, rev.Spec.Number)
			continue
		}
		copied, err := object.CopyConfig(row, metav1.ObjectMeta{
			Name: c.Copy, Namespace: rev.Namespace, UID: types.UID(e.UID()), Generation: 1, CreationTimestamp: controller.Stamp(e.now),
			Labels: map[string]string{object.LabelCopy: "true"}, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)},
		}, e.Sealer)
		if err != nil {
			return err
		}
		e.out.Ops = append(e.out.Ops, object.Check(key, row.Version))
		if err := e.out.Put(copied, 0); err != nil {
			return err
		}
	}
	return nil
}

// adoptConfig adds copies of the current ConfigMaps and Secrets to a Revision that was created
// before Revisions had copies.
func (e *rollout) adoptConfig(rev *object.Revision) error {
	e.changed = true
	err := e.copyConfig(rev)
	rev.Labels = withHash(rev.Labels, object.RevisionHash(e.adopts.template, rev.Spec.Config))
	return err
}

// copyName returns an unused name for a copy.
func (e *rollout) copyName(key state.Key, revision string) string {
	for ; ; revision += "+" {
		copied := key
		copied.Name = object.CopyName(key.Name, revision)
		if _, taken := e.Store.Get(copied); !taken {
			return copied.Name
		}
	}
}

// missingConfig sets or clears the condition that lists missing ConfigMaps and Secrets.
func (e *rollout) missingConfig(s *appsv1.DeploymentStatus) {
	existing := ConditionOf(s.Conditions, object.ConfigMissing)
	if !e.lacksConfig() {
		if existing != nil {
			s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c appsv1.DeploymentCondition) bool { return c.Type == object.ConfigMissing })
		}
		return
	}
	names := make([]string, 0, len(e.missing))
	for _, key := range e.missing {
		names = append(names, fmt.Sprintf("%s %q", key.Kind, key.Name))
	}
	verb := "is"
	if len(names) > 1 {
		verb = "are"
	}
	c := appsv1.DeploymentCondition{
		Type: object.ConfigMissing, Status: corev1.ConditionTrue, Reason: "NotFound",
		Message: fmt.Sprintf("cannot create a new revision: %s %s missing", strings.Join(names, ", "), verb),
	}
	if existing == nil || existing.Message != c.Message {
		e.out.AddEvent(e.out.About, corev1.EventTypeWarning, string(object.ConfigMissing), "%s", c.Message)
	}
	e.setCondition(s, c, false)
}
