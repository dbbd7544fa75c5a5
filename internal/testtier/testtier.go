// Package testtier sizes tests for the tier that runs them: -short (under the race detector), the
// default, or the build tag "long". Only tests import it.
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
// uses a random seed. In every tier, -rapid.seed selects another one.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if err := seedRapid(); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, property)
}

// seedRapid sets the flag, because rapid has no API for its seed.
var seedRapid = sync.OnceValue(func() error {
	if f := flag.Lookup("rapid.seed"); isLong || f != nil && f.Value.String() != "0" {
		return nil
	}
	return flag.Set("rapid.seed", "1")
})
