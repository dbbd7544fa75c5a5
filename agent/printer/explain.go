package printer

import (
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// An Explanation describes why an object is in its current state.
type Explanation = kind.Explanation

// Explain returns the explanation for an object, or nil if its kind provides none.
func Explain(obj object.Object, from kind.Facts, now time.Time) *Explanation {
	k := object.KindOf(obj)
	if k.Explain == nil {
		return nil
	}
	e := &Explanation{Object: k.Singular + "/" + obj.GetName(), Now: now}
	k.Explain(e, obj, from)
	return e
}
