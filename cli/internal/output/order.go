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

// SortObjects sorts JSON objects by what a path leads to: numbers by their size, texts so
// that web-2 comes before web-10. What lacks it comes first. It reports whether any has it.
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
	for i, one := range all {
		objects[i] = one.raw
	}
	return known, nil
}

// SortKey is nil, a float64 or something to compare as text.
func SortKey(values []reflect.Value) any {
	if len(values) == 0 || !values[0].IsValid() || !values[0].CanInterface() {
		return nil
	}
	value := values[0].Interface()
	if n, whole := value.(int64); whole {
		return float64(n)
	}
	return value
}

// compare puts nothing before numbers, and numbers before texts.
func compare(a, b any) int {
	x, isNumber := a.(float64)
	y, areNumbers := b.(float64)
	switch {
	case a == nil || b == nil:
		return cmp.Compare(rank(a), rank(b))
	case isNumber && areNumbers:
		return cmp.Compare(x, y)
	case isNumber != areNumbers:
		return cmp.Compare(rank(a), rank(b))
	}
	return naturally(fmt.Sprint(a), fmt.Sprint(b))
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

// naturally compares texts, runs of digits in them as numbers.
func naturally(a, b string) int {
	for a != "" && b != "" {
		m, n := digits(a), digits(b)
		if m > 0 && n > 0 {
			x, errX := strconv.ParseUint(a[:m], 10, 64)
			y, errY := strconv.ParseUint(b[:n], 10, 64)
			if errX == nil && errY == nil && x != y {
				return cmp.Compare(x, y)
			}
			if errX != nil || errY != nil || m != n {
				return cmp.Compare(a, b)
			}
			a, b = a[m:], b[n:]
			continue
		}
		if a[0] != b[0] {
			return cmp.Compare(a[0], b[0])
		}
		a, b = a[1:], b[1:]
	}
	return cmp.Compare(len(a), len(b))
}

// digits counts those with which a text begins.
func digits(text string) int {
	n := 0
	for n < len(text) && text[n] >= '0' && text[n] <= '9' {
		n++
	}
	return n
}
