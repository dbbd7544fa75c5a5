package migrate

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// txnBytes is the size at which Plan starts another transaction.
const txnBytes = 256 << 10

// Plan returns the transactions that convert a store of the given format. It changes nothing, and
// returns an *Error if any row is damaged. The store is valid after each transaction, and a new Plan
// then returns the remaining changes.
func Plan(store *state.Store, format uint32) ([]*logv1.Txn, error) {
	list := pending(format)

	var txns []*logv1.Txn
	size := 0
	for _, kind := range kindsOf(list) {
		for _, row := range store.List(kind, "", "") {
			ops, err := convertRow(list, row, Rows(store))
			if err != nil {
				return nil, &Error{Key: row.Key, Err: err}
			}
			if len(ops) == 0 {
				continue
			}

			if len(txns) == 0 || size >= txnBytes {
				txns = append(txns, &logv1.Txn{})
				size = 0
			}
			last := txns[len(txns)-1]
			last.Ops = append(last.Ops, ops...)
			size += proto.Size(&logv1.Txn{Ops: ops})
		}
	}
	return txns, nil
}

func kindsOf(list []migration) []string {
	var kinds []string
	for _, m := range list {
		kinds = append(kinds, m.kinds...)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

func convertRow(list []migration, row *state.Row, others Reader) ([]*logv1.Op, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	c, err := convert(list, obj, others)
	if err != nil || !c.changed {
		return nil, err
	}

	var ops []*logv1.Op
	for _, changed := range append(c.created, obj) {
		op, err := object.Put(changed, object.Version(changed))
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

func convert(list []migration, obj object.Object, others Reader) (*conversion, error) {
	c := &conversion{obj: obj, others: others}
	kind := object.KeyOf(obj).Kind
	for _, m := range list {
		if !slices.Contains(m.kinds, kind) {
			continue
		}
		if err := m.convert(c); err != nil {
			return nil, fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return c, nil
}

// Objects converts the objects of a backup or a snapshot in place. It runs all migrations, because
// these files do not record the cluster's format.
func Objects(all []object.Object) error {
	byKey := make(map[state.Key]object.Object, len(all))
	for _, obj := range all {
		byKey[object.KeyOf(obj)] = obj
	}
	others := func(key state.Key) (object.Object, error) { return byKey[key], nil }

	for _, obj := range all {
		if err := Object(obj, others); err != nil {
			return err
		}
	}
	return nil
}

// Object is like Objects for a single object. The objects that a migration creates are discarded: they
// are the leader's own records, which a restore never uses.
func Object(obj object.Object, others Reader) error {
	if _, err := convert(migrations, obj, others); err != nil {
		return &Error{Key: object.KeyOf(obj), Err: err}
	}
	return nil
}
