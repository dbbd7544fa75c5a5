package nearest

import (
	"iter"
	"maps"
	"slices"
	"strings"
)

// Key returns the key in some sets of labels that key is probably a typing error for. It is empty if
// a set has key itself, or none has one like it.
func Key(key string, sets iter.Seq[map[string]string]) string {
	return keyWith(key, sets, func(string) bool { return true })
}

// keyWith is Key among the labels whose value fits.
func keyWith(key string, sets iter.Seq[map[string]string], fits func(value string) bool) string {
	others := map[string]bool{}
	for set := range sets {
		if _, there := set[key]; there {
			return ""
		}
		for k, v := range set {
			if fits(v) {
				others[k] = true
			}
		}
	}
	// Each part by itself: a long prefix that two keys share does not make their names alike.
	prefix, name := split(key)
	for _, other := range slices.Sorted(maps.Keys(others)) {
		if p, n := split(other); alike(name, n) && (prefix == "" || alike(prefix, p) || strings.HasSuffix(p, "."+prefix)) {
			return other
		}
	}
	return ""
}

// Label returns, as KEY=VALUE, the label in some sets that another is probably a typing error for. It is
// empty if a set has that very label, or none has one like it.
func Label(key, value string, sets iter.Seq[map[string]string]) string {
	values := map[string]bool{}
	for set := range sets {
		if have, there := set[key]; there && have == value {
			return ""
		} else if there {
			values[have] = true
		}
	}
	for _, have := range slices.Sorted(maps.Keys(values)) {
		if alike(value, have) {
			return key + "=" + have
		}
	}
	if other := keyWith(key, sets, func(have string) bool { return have == value }); other != "" {
		return other + "=" + value
	}
	return ""
}

func split(key string) (prefix, name string) {
	i := strings.LastIndexByte(key, '/')
	return key[:max(i, 0)], key[i+1:]
}

// alike tells whether one word may be a typing error for another. Short words and those with digits
// differ on purpose: zones a and b, the nodes node1 and node2.
func alike(word, other string) bool {
	return strings.EqualFold(word, other) || len(other) > 3 && !strings.ContainsAny(other, "0123456789") && Name(word, []string{other}) != ""
}
