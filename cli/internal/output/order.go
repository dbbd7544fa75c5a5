package output

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"k8s.io/client-go/util/jsonpath"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// SortObjects sorts JSON objects by the value at path. Numbers sort numerically, and strings
// naturally, so that web-2 precedes web-10. Objects without the value come first. It reports
// whether any object has the value.
func SortObjects(objects []json.RawMessage, path *jsonpath.JSONPath) (known bool, err error) {
	type keyed struct {
		raw json.RawMessage
		key any
	}
	all := make([]keyed, len(objects))
	for i, raw := range objects {
		object, err := DecodeJSON(raw)
		if err != nil {
			return false, err
		}
		found, err := ValuesAt(path, object)
		if err != nil {
			return false, clierr.Usage("", "--sort-by: %s", err)
		}
		all[i] = keyed{raw: raw, key: SortKey(found)}
		known = known || all[i].key != nil
	}
	slices.SortStableFunc(all, func(a, b keyed) int { return compare(a.key, b.key) })
	for i, item := range all {
		objects[i] = item.raw
	}
	return known, nil
}

// SortKey returns nil, a float64, or a value to compare as text.
func SortKey(values []reflect.Value) any {
	if len(values) == 0 || !values[0].IsValid() || !values[0].CanInterface() {
		return nil
	}
	value := values[0].Interface()
	if n, isInt := value.(int64); isInt {
		return float64(n)
	}
	return value
}

// compare orders nil before numbers, and numbers before strings.
func compare(a, b any) int {
	x, aIsNumber := a.(float64)
	y, bIsNumber := b.(float64)
	switch {
	case a == nil || b == nil:
		return cmp.Compare(rank(a), rank(b))
	case aIsNumber && bIsNumber:
		return cmp.Compare(x, y)
	case aIsNumber != bIsNumber:
		return cmp.Compare(rank(a), rank(b))
	}
	return compareNatural(fmt.Sprint(a), fmt.Sprint(b))
}

func rank(v any) int {
	switch v.(type) {
	case nil:
		return 0
	case float64:
		return 1
	}
	return 2
}

// compareNatural compares strings, treating runs of digits as numbers.
func compareNatural(a, b string) int {
	for a != "" && b != "" {
		m, n := leadingDigits(a), leadingDigits(b)
		if m > 0 && n > 0 {
			x, errX := strconv.ParseUint(a[:m], 10, 64)
			y, errY := strconv.ParseUint(b[:n], 10, 64)
			if errX == nil && errY == nil && x != y {
				return cmp.Compare(x, y)
			}
			if errX != nil || errY != nil || m != n {
				return cmp.Compare(a, b)
			}
			a = a[m:]
			b = b[n:]
			continue
		}
		if a[0] != b[0] {
			return cmp.Compare(a[0], b[0])
		}
		a = a[1:]
		b = b[1:]
	}
	return cmp.Compare(len(a), len(b))
}

// leadingDigits returns the number of digits at the start of text.
func leadingDigits(text string) int {
	n := 0
	for n < len(text) && text[n] >= '0' && text[n] <= '9' {
		n++
	}
	return n
}
