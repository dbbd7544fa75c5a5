package ownership

import "github.com/skein-dev/skein/agent/object"

// Follow updates the managedFields of next for a change that the cluster makes in place of the object's
// manifest. That manifest's manager gets the changed fields, so that the next apply can remove them.
func Follow(next, old object.Object, w Writer) error {
	v, err := typedValue(next)
	if err != nil {
		return err
	}
	m, err := decode(next, v, w)
	if err != nil {
		return err
	}
	changed, removed, err := difference(old, v)
	if err != nil {
		return err
	}

	for _, o := range m.others {
		o.fields = o.fields.Difference(changed.Union(removed))
	}
	if m.manifest != nil {
		m.manifest.fields = m.manifest.fields.Difference(removed).Union(changed)
	}
	return m.encode(next)
}
