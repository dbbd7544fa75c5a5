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

// A Revision keeps copies of the ConfigMaps and Secrets that its template names, and
// its Pods read those. So a change of one is a new revision, which is rolled out and
// rolled back like any other.

// maxCopies bounds the copies of one Revision, in bytes: they are written together
// with it, in one transaction.
const maxCopies = 5 << 19

// configIndex is what the cache keeps of ConfigMaps and Secrets: who reads them, and to
// which Revisions copies belong. Their contents stay in the store.
type configIndex struct {
	readers map[state.Key]map[state.Key]struct{} // Deployments, by what they name
	reads   map[state.Key][]state.Key            // what a Deployment named when it was last looked at
	known   map[state.Key]content
	copies  map[string]map[state.Key]struct{} // by uid of the Revision
	owners  map[state.Key]string              // uid of the Revision, by copy
}

// content is what one version of a ConfigMap or Secret holds.
type content struct {
	version uint64
	hash    string
}

func newConfigs() configIndex {
	return configIndex{
		readers: map[state.Key]map[state.Key]struct{}{}, reads: map[state.Key][]state.Key{}, known: map[state.Key]content{},
		copies: map[string]map[state.Key]struct{}{}, owners: map[state.Key]string{},
	}
}

// putConfig hears of a ConfigMap or Secret; nil: it is gone.
func (d *Controller) putConfig(key state.Key, row *state.Row) error {
	if row == nil {
		d.removeConfig(key)
		return nil
	}
	uid := object.CopyOf(row)
	if uid == "" {
		d.enqueueReaders(key)
		return nil
	}
	d.config.owners[key] = uid
	under := d.config.copies[uid]
	if under == nil {
		under = map[state.Key]struct{}{}
		d.config.copies[uid] = under
	}
	if under[key] = struct{}{}; d.revisions[uid] == nil {
		d.orphans.Add(key)
	}
	return nil
}

func (d *Controller) removeConfig(key state.Key) {
	d.enqueueReaders(key)
	delete(d.config.known, key)
	uid := d.config.owners[key]
	delete(d.config.owners, key)
	if under := d.config.copies[uid]; under != nil {
		if delete(under, key); len(under) == 0 {
			delete(d.config.copies, uid)
		}
	}
}

func (d *Controller) enqueueReaders(key state.Key) {
	for reader := range d.config.readers[key] {
		d.queue.Add(reader)
	}
}

// orphanCopies hands the copies of a Revision that is gone to the garbage collector.
func (d *Controller) orphanCopies(uid string) {
	for key := range d.config.copies[uid] {
		d.orphans.Add(key)
	}
}

// reading notes what a Deployment names, so that it is looked at when that changes. It
// is looked at after each change of its own, so this is never behind.
func (c *configIndex) reading(d state.Key, keys []state.Key) {
	if slices.Equal(c.reads[d], keys) {
		return
	}
	for _, key := range c.reads[d] {
		if set := c.readers[key]; set != nil {
			if delete(set, d); len(set) == 0 {
				delete(c.readers, key)
				delete(c.known, key)
			}
		}
	}
	if delete(c.reads, d); len(keys) > 0 {
		c.reads[d] = keys
	}
	for _, key := range keys {
		if c.readers[key] == nil {
			c.readers[key] = map[state.Key]struct{}{}
		}
		c.readers[key][d] = struct{}{}
	}
}

// contentHash names what a row holds, worked out once for each version.
func (d *Controller) contentHash(row *state.Row) (string, error) {
	if have, ok := d.config.known[row.Key]; ok && have.version == row.Version {
		return have.hash, nil
	}
	hash, err := object.ContentHash(d.Sealer)(row)
	if err != nil {
		d.Log.Error("no revision can be made of what cannot be read", "kind", row.Key.Kind, "name", row.Key.Namespace+"/"+row.Key.Name, "err", err)
		return "", err
	}
	d.config.known[row.Key] = content{row.Version, hash}
	return hash, nil
}

// hashWanted works out the hash of the revision that the Deployment asks for.
func (e *rollout) hashWanted() {
	e.hash = object.TemplateHash(&e.d.Spec.Template)
	keys := object.ConfigKeys(e.d)
	e.Controller.config.reading(e.row.Key, keys)
	if len(keys) == 0 {
		return
	}
	wanted := object.WantRevision(e.d, e.Store.Get, e.contentHash)
	e.config, e.missing, e.exact = wanted.Config, wanted.Missing, wanted.Hash
	var same *revision // the newest with this template
	for _, rev := range e.revisions {
		if rev.hash == wanted.Hash {
			e.hash = wanted.Hash
			return
		}
		if rev.template == e.hash {
			same = rev
		}
	}
	switch {
	case same != nil && len(e.missing) > 0 && rollbackOf(e.d).Wanted != wanted.Hash:
		e.hash = same.hash // it goes on with what it has
	case same != nil && same.hash == same.template:
		// It was made when revisions had no ConfigMaps and Secrets: it gets those of now.
		e.hash, e.adopts = same.hash, same
	default:
		e.hash = wanted.Hash
	}
}

// lacksConfig tells whether no Revision can be made for what is wanted.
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

// copyConfig proposes the copies of what a new Revision reads.
func (e *rollout) copyConfig(rev *object.Revision) error {
	rev.Spec.Config = slices.Clone(e.config)
	size, limit := 0, e.copyLimit()
	for i := range rev.Spec.Config {
		c := &rev.Spec.Config[i]
		key := state.Key{Kind: c.Kind, Namespace: rev.Namespace, Name: c.Name}
		c.Copy = e.copyName(key, rev.Name)
		row, ok := e.Store.Get(key)
		if !ok { // it may be missing, and for this revision stays so
			e.out.Ops = append(e.out.Ops, object.Check(key, 0))
			continue
		}
		if size += len(row.Body); size > limit {
			size -= len(row.Body)
			c.Copy = c.Name
			e.out.AddEvent(e.out.About, corev1.EventTypeWarning, "ConfigNotKept", "%s %s is too large to be kept with revision %d: its Pods follow it",
				c.Kind, c.Name, rev.Spec.Number)
			continue
		}
		made, err := object.CopyConfig(row, metav1.ObjectMeta{
			Name: c.Copy, Namespace: rev.Namespace, UID: types.UID(e.UID()), Generation: 1, CreationTimestamp: controller.Stamp(e.now),
			Labels: map[string]string{object.LabelCopy: "true"}, OwnerReferences: []metav1.OwnerReference{object.Controls(rev)},
		}, e.Sealer)
		if err != nil {
			return err
		}
		e.out.Ops = append(e.out.Ops, object.Check(key, row.Version))
		if err := e.out.Put(made, 0); err != nil {
			return err
		}
	}
	return nil
}

// adoptConfig gives a Revision of before the ConfigMaps and Secrets of now.
func (e *rollout) adoptConfig(rev *object.Revision) error {
	e.changed = true
	err := e.copyConfig(rev)
	rev.Labels = withHash(rev.Labels, object.RevisionHash(e.adopts.template, rev.Spec.Config))
	return err
}

// copyName finds a name that is free.
func (e *rollout) copyName(key state.Key, revision string) string {
	for ; ; revision += "+" {
		copied := key
		copied.Name = object.CopyName(key.Name, revision)
		if _, taken := e.Store.Get(copied); !taken {
			return copied.Name
		}
	}
}

// missingConfig says in the status what a new revision lacks.
func (e *rollout) missingConfig(s *appsv1.DeploymentStatus) {
	have := ConditionOf(s.Conditions, object.ConfigMissing)
	if !e.lacksConfig() {
		if have != nil {
			s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c appsv1.DeploymentCondition) bool { return c.Type == object.ConfigMissing })
		}
		return
	}
	names := make([]string, 0, len(e.missing))
	for _, key := range e.missing {
		names = append(names, fmt.Sprintf("%s %q", key.Kind, key.Name))
	}
	is := "is"
	if len(names) > 1 {
		is = "are"
	}
	c := appsv1.DeploymentCondition{
		Type: object.ConfigMissing, Status: corev1.ConditionTrue, Reason: "NotFound",
		Message: fmt.Sprintf("%s %s not there, so no new revision can be made", strings.Join(names, ", "), is),
	}
	if have == nil || have.Message != c.Message {
		e.out.AddEvent(e.out.About, corev1.EventTypeWarning, string(object.ConfigMissing), "%s", c.Message)
	}
	e.condition(s, c, false)
}
