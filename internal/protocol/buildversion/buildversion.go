// Package buildversion orders the versions that skein's programs report.
package buildversion

import (
	"cmp"
	"regexp"
	"strconv"

	"github.com/blang/semver/v4"
)

// A version is the output of "git describe": a tag, and the number of commits since that tag.
type version struct {
	tag     semver.Version
	commits int
}

var versionPattern = regexp.MustCompile(`^v(.+?)(?:-(\d+)-g[0-9a-f]+)?(?:-dirty)?$`)

func parseVersion(text string) (version, bool) {
	m := versionPattern.FindStringSubmatch(text)
	if m == nil {
		return version{}, false
	}
	tag, err := semver.Parse(m[1])
	commits, _ := strconv.Atoi(m[2]) // 0 if there is no count
	return version{tag, commits}, err == nil
}

// Compare returns -1, 0 or +1 if version a is older than, as old as or newer than b. It returns
// false if the order is unknown, because one is a name such as "dev" or a commit hash.
func Compare(a, b string) (order int, ok bool) {
	x, okA := parseVersion(a)
	y, okB := parseVersion(b)
	if !okA || !okB {
		return 0, a == b
	}
	return cmp.Or(x.tag.Compare(y.tag), cmp.Compare(x.commits, y.commits)), true
}

// Valid reports whether a version has an order.
func Valid(text string) bool {
	_, ok := parseVersion(text)
	return ok
}
