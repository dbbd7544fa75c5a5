// Package migrate converts what earlier releases stored to today's form, so that no other package has
// to know the earlier forms. The migrations are one ordered list, in list.go. They run in three places:
//
//   - An agent calls [Files] before it opens its data directory.
//   - A new leader commits the result of [Plan] before it serves any request or runs a controller.
//   - A restore passes the objects that it has read to [Objects] or [Object].
//
// The first two stop once the upgrade is final. Backups and volume data are never rewritten: their
// readers accept every format.
package migrate

import (
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A migration converts one earlier form. It has either kinds and convert, or files.
//
// A migration must change nothing in data that already has today's form, because it is repeated after a
// power cut, by each leader during an upgrade, and by every restore. The previous release must be able
// to read its result, because an upgrade can still be rolled back when it runs.
type migration struct {
	name string
	// before is the first stored format that cannot have the earlier form.
	before uint32

	kinds   []string
	convert func(*conversion) error

	files func(Dirs) error
}

// A conversion is one object on its way through the migrations.
type conversion struct {
	obj    object.Object
	others Reader

	changed bool            // set by a migration that has modified obj
	created []object.Object // stored in the same transaction as obj
}

// A Reader returns another object as it was before the migrations, or nil if it does not exist.
type Reader func(state.Key) (object.Object, error)

// Rows returns a Reader for a store.
func Rows(store object.Getter) Reader {
	return func(key state.Key) (object.Object, error) {
		row, exists := store.Get(key)
		if !exists {
			return nil, nil
		}
		return object.DecodeAny(row)
	}
}

// An Error reports data that a migration cannot convert.
type Error struct {
	Key state.Key
	Err error
}

func (e *Error) Error() string { return fmt.Sprintf("cannot migrate %s: %v", e.Key, e.Err) }

func (e *Error) Unwrap() error { return e.Err }

// pending returns the migrations that data of a stored format needs.
func pending(format uint32) []migration {
	var out []migration
	for _, m := range migrations {
		if format < m.before {
			out = append(out, m)
		}
	}
	return out
}
