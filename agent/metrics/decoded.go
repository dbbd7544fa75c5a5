package metrics

import (
	"errors"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// keepDecoded is for how long objects are kept after the last scrape: this node may lead no
// more, or nobody may ask again.
const keepDecoded = 10 * time.Minute

// decoded keeps objects between scrapes, so that each version is decoded once. Scrapes share
// them, and change none.
type decoded struct {
	mu     sync.Mutex
	byKind map[string]map[state.Key]version
	idle   *time.Timer
}

// A version is an object as some row has it.
type version struct {
	uid    string
	number uint64
	object object.Object
}

// of returns the objects in all rows of a kind, but for those that cannot be read.
func (d *decoded) of(kind string, rows []*state.Row) ([]object.Object, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.idle == nil {
		d.byKind, d.idle = map[string]map[state.Key]version{}, time.AfterFunc(keepDecoded, d.forget)
	}
	d.idle.Reset(keepDecoded)
	var problems []error
	out, known := make([]object.Object, 0, len(rows)), make(map[state.Key]version, len(rows))
	for _, row := range rows {
		v, is := d.byKind[kind][row.Key]
		if !is || v.uid != row.UID || v.number != row.Version {
			obj, err := object.DecodeAny(row)
			if err != nil {
				problems = append(problems, err)
				continue
			}
			if p, is := obj.(*corev1.Pod); is {
				trim(p)
			}
			v = version{row.UID, row.Version, obj}
		}
		out, known[row.Key] = append(out, v.object), v
	}
	d.byKind[kind] = known
	return out, errors.Join(problems...)
}

func (d *decoded) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.byKind)
}

// trim drops what is large in a Pod, and matters to no metric and no quota.
func trim(p *corev1.Pod) {
	p.Annotations, p.Spec.Volumes = nil, nil
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i, c := range list {
			list[i] = corev1.Container{Name: c.Name, Image: c.Image, Resources: c.Resources, RestartPolicy: c.RestartPolicy}
		}
	}
}
