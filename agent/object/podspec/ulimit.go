package podspec

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/object/schema"
)

// A Ulimit is a kernel resource limit that applies to each process of a container.
type Ulimit struct {
	Name       string // Docker's name, such as "nofile"
	Soft, Hard uint64 // in the kernel's unit, or Unlimited
}

// AnnotationUlimit, followed by the name of a limit, sets that limit as "SOFT:HARD" on a Pod or
// template. See [Ulimits].
const AnnotationUlimit = "skein.dev/ulimit."

// Unlimited disables a limit.
const Unlimited uint64 = math.MaxUint64

// ulimits lists the limits by their Docker names.
var ulimits = strings.Fields(`core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack`)

// UlimitNames lists the limits that a Pod may set.
func UlimitNames() []string { return slices.Clone(ulimits) }

// Ulimits parses the limits in a Pod's annotations, sorted by name. An error names the invalid
// annotation.
func Ulimits(annotations map[string]string) ([]Ulimit, error) {
	var out []Ulimit
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		name, ok := strings.CutPrefix(key, AnnotationUlimit)
		if !ok {
			continue
		}
		u, err := parseUlimit(name, annotations[key])
		if err != nil {
			return nil, fmt.Errorf("annotation %s: %w", key, err)
		}
		out = append(out, u)
	}
	return out, nil
}

// parseUlimit parses "soft:hard", or one number for both. -1 and "unlimited" mean no limit.
func parseUlimit(name, value string) (Ulimit, error) {
	u := Ulimit{Name: name}
	if !slices.Contains(ulimits, name) {
		return u, fmt.Errorf("unknown limit %q; valid limits: %s", schema.Clip(name), strings.Join(ulimits, ", "))
	}
	soft, hard, hasHard := strings.Cut(value, ":")
	if !hasHard {
		hard = soft
	}
	var err error
	if u.Soft, err = parseLimit(soft); err != nil {
		return u, err
	}
	if u.Hard, err = parseLimit(hard); err != nil {
		return u, err
	}
	switch {
	case u.Soft > u.Hard:
		return u, fmt.Errorf("%q: the soft limit exceeds the hard limit", schema.Clip(value))
	case u.Hard == Unlimited && name == "nofile":
		return u, fmt.Errorf("%q: the number of open files cannot be unlimited; use a number, such as 65536:1048576", schema.Clip(value))
	}
	return u, nil
}

func parseLimit(text string) (uint64, error) {
	if text == "-1" || text == "unlimited" {
		return Unlimited, nil
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil || text != strconv.FormatUint(n, 10) {
		return 0, fmt.Errorf("invalid limit %q: use SOFT:HARD, such as 1024:4096, or -1 for unlimited", schema.Clip(text))
	}
	return n, nil
}

// CheckUlimit validates the name and value of a limit.
func CheckUlimit(name, value string) error {
	_, err := parseUlimit(name, value)
	return err
}

// SameUlimits reports whether two sets of annotations set the same limits.
func SameUlimits(a, b map[string]string) bool { return samePrefixed(AnnotationUlimit, a, b) }
