package view

import (
	"encoding/json"
	"reflect"

	"k8s.io/apimachinery/pkg/api/equality"
)

// equal compares API values. It treats nil and empty collections alike, and compares quantities by
// their amount.
func equal(a, b any) bool { return equality.Semantic.DeepEqual(a, b) }

// keepUnchanged copies the parts of stored into next that a client has not changed. The client read
// shown, which is the view of stored, and sent requested. next is the stored form of requested.
// All four are pointers to the same struct type. Afterwards next shares memory with stored.
//
// A view does not reveal whether a default is also stored, but the hash of a template depends on it.
func keepUnchanged(next, requested, shown, stored any) {
	merge(reflect.ValueOf(next).Elem(), reflect.ValueOf(requested).Elem(), reflect.ValueOf(shown).Elem(), reflect.ValueOf(stored).Elem())
}

func merge(next, requested, shown, stored reflect.Value) {
	if equal(requested.Interface(), shown.Interface()) {
		next.Set(stored)
		return
	}
	switch next.Kind() {
	case reflect.Pointer:
		if !next.IsNil() && !requested.IsNil() && !shown.IsNil() && !stored.IsNil() {
			merge(next.Elem(), requested.Elem(), shown.Elem(), stored.Elem())
		}
	case reflect.Struct:
		if reflect.PointerTo(next.Type()).Implements(reflect.TypeFor[json.Marshaler]()) {
			return // a single value, such as a quantity or a time
		}
		for i := range next.NumField() {
			merge(next.Field(i), requested.Field(i), shown.Field(i), stored.Field(i))
		}
	case reflect.Slice:
		mergeList(next, requested, shown, stored)
	case reflect.Map:
		mergeMap(next, requested, shown, stored)
	default:
	}
}

// mergeList pairs items by name or type if they have one, and otherwise by position.
func mergeList(next, requested, shown, stored reflect.Value) {
	if next.Type().Elem().Kind() != reflect.Struct || next.Len() != requested.Len() || shown.Len() != stored.Len() {
		return
	}
	positions := make(map[string]int, shown.Len())
	for i := range shown.Len() {
		positions[itemKey(shown.Index(i))] = i
	}
	for i := range requested.Len() {
		key := itemKey(requested.Index(i))
		j, found := positions[key]
		if i < shown.Len() && itemKey(shown.Index(i)) == key {
			j = i
		}
		if found {
			merge(next.Index(i), requested.Index(i), shown.Index(j), stored.Index(j))
		}
	}
}

func itemKey(item reflect.Value) string {
	for _, name := range []string{"Name", "Type"} {
		if f := item.FieldByName(name); f.Kind() == reflect.String {
			return f.String()
		}
	}
	return ""
}

func mergeMap(next, requested, shown, stored reflect.Value) {
	for key, value := range requested.Seq2() {
		if before := shown.MapIndex(key); !before.IsValid() || !equal(value.Interface(), before.Interface()) {
			continue
		}
		kept := stored.MapIndex(key)
		if next.IsNil() && kept.IsValid() {
			next.Set(reflect.MakeMap(next.Type()))
		}
		next.SetMapIndex(key, kept) // deletes the key if only the view has it
	}
}
