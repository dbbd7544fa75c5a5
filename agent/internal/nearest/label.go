package nearest

import (
	"iter"
	"maps"
	"slices"
	"strings"
)

// Key returns the label key in sets that the given key is probably a misspelling of. It returns ""
// if a set contains the given key or if no key is similar.
func Key(key string, sets iter.Seq[map[string]string]) string {
	return keyWith(key, sets, func(string) bool { return true })
}

// keyWith is like Key, but considers only labels whose value satisfies match.
func keyWith(key string, sets iter.Seq[map[string]string], match func(value string) bool) string {
	others := map[string]bool{}
	for set := range sets {
		if _, ok := set[key]; ok {
			return ""
		}
		for k, v := range set {
			if match(v) {
				others[k] = true
			}
		}
	}
	// Compare prefix and name separately, so that a long shared prefix does not make two keys look
	// similar.
	prefix, name := split(key)
	for _, other := range slices.Sorted(maps.Keys(others)) {
		if p, n := split(other); similar(name, n) && (prefix == "" || similar(prefix, p) || strings.HasSuffix(p, "."+prefix)) {
			return other
		}
	}
	return ""
}

// Label returns the label in sets, as KEY=VALUE, that the given label is probably a misspelling of.
// It returns "" if a set contains the given label or if no label is similar.
func Label(key, value string, sets iter.Seq[map[string]string]) string {
	values := map[string]bool{}
	for set := range sets {
		if actual, ok := set[key]; ok && actual == value {
			return ""
		} else if ok {
			values[actual] = true
		}
	}
	for _, actual := range slices.Sorted(maps.Keys(values)) {
		if similar(value, actual) {
			return key + "=" + actual
		}
	}
	if other := keyWith(key, sets, func(actual string) bool { return actual == value }); other != "" {
		return other + "=" + value
	}
	return ""
}

func split(key string) (prefix, name string) {
	i := strings.LastIndexByte(key, '/')
	return key[:max(i, 0)], key[i+1:]
}

// similar reports whether word could be a typo of other. Short words and words with digits usually
// differ on purpose, such as zones a and b or nodes node1 and node2.
func similar(word, other string) bool {
	return strings.EqualFold(word, other) || len(other) > 3 && !strings.ContainsAny(other, "0123456789") && Name(word, []string{other}) != ""
}
