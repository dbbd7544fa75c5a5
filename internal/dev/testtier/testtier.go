// Package testtier scales the size of tests to the test tier. There are three tiers: -short, which
// runs under the race detector; the default; and the build tag "long". Only tests import this
// package.
package testtier

import (
	"flag"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// Size returns the value for the current tier. It must be called from a test, after flags are
// parsed.
func Size[T any](short, normal, long T) T {
	switch {
	case testing.Short():
		return short
	case isLong:
		return long
	}
	return normal
}

// Check is rapid.Check with a fixed seed, so that a result depends only on the code. The long tier
// uses a random seed instead. In every tier, the -rapid.seed flag overrides the seed.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if err := seedRapid(); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, property)
}

// seedRapid sets the -rapid.seed flag, because rapid has no API for its seed.
var seedRapid = sync.OnceValue(func() error {
	if f := flag.Lookup("rapid.seed"); isLong || f != nil && f.Value.String() != "0" {
		return nil
	}
	return flag.Set("rapid.seed", "1")
})
