package release

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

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

// fromDebian reverses agent/skeind/package/version.sh.
func fromDebian(debian string) string {
	if rest, ok := strings.CutPrefix(debian, "0~"); ok {
		_, name, _ := strings.Cut(rest, ".")
		return strings.ReplaceAll(name, ".", "-")
	}
	tag, suffix, _ := strings.Cut(debian, "+")
	text := "v" + strings.Replace(tag, "~", "-", 1)
	switch suffix {
	case "":
		return text
	case "0.dirty":
		return text + "-dirty"
	}
	return text + "-" + strings.ReplaceAll(suffix, ".", "-")
}
