package updates

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/updates/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// timeResolution is the shortest time between two writes for checks that find nothing new.
const timeResolution = time.Hour

func (c *Controller) now() time.Time { return c.term.Now().UTC().Truncate(time.Second) }

// load reads a project's state, which is empty if none is stored.
func (c *Controller) load(namespace string) (*release.Updates, error) {
	key := object.UpdatesKey(namespace)
	if row, ok := c.term.Store.Get(key); ok {
		return object.Decode[release.Updates](row)
	}

	empty := &release.Updates{}
	empty.Namespace = key.Namespace
	empty.Name = key.Name
	return empty, nil
}

// save stores a project's state if it has changed. It fails if another write has come first.
func (c *Controller) save(ctx context.Context, p *project) error {
	stored, err := c.load(p.state.Namespace)
	if err != nil || sameState(stored, p.state) {
		return err
	}

	var ops []*logv1.Op
	if p.state.UID == "" {
		p.state.UID = types.UID(c.term.UID())
		p.state.CreationTimestamp = controller.Stamp(p.Now)
		ops = append(ops, object.Check(p.policy.Key, p.policy.Version))
	}
	op, err := object.Put(p.state, p.version)
	if err != nil {
		return err
	}
	p.version, err = c.term.Commit(ctx, append(ops, op))
	return err
}

// sameState reports whether next differs at most by recent checks with the same outcome. The text of an
// error does not count, because it can contain a port or the ID of a request.
func sameState(stored, next *release.Updates) bool {
	rounded := *next
	rounded.TypeMeta = stored.TypeMeta
	rounded.ObjectMeta = stored.ObjectMeta
	rounded.Tags = slices.Clone(next.Tags)
	for i := range rounded.Tags {
		t := &rounded.Tags[i]
		old := plan.TagOf(stored, t.Reference)
		if old == nil || t.Checked.Sub(old.Checked).Abs() >= timeResolution {
			continue
		}
		t.Checked = old.Checked
		t.Succeeded = old.Succeeded
		if t.Error != "" && old.Error != "" {
			t.Error = old.Error
		}
	}

	before, _ := json.Marshal(stored) // the type always encodes
	after, _ := json.Marshal(&rounded)
	return bytes.Equal(before, after)
}

func (c *Controller) remove(ctx context.Context, p *project) error {
	row, exists := c.term.Store.Get(object.UpdatesKey(p.state.Namespace))
	if !exists {
		return nil
	}
	_, err := c.term.Commit(ctx, []*logv1.Op{object.Remove(row, c.term.Now())})
	return err
}
