package autoupdate

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A Build is what an image states about its version.
type Build struct {
	Env     []string // NAME=VALUE
	Label   string   // org.opencontainers.image.version
	Created time.Time
}

func (b Build) variable(name string) string {
	for _, entry := range slices.Backward(b.Env) {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}

// A program converts its data, or needs manual steps, when its release series changes.
type program struct {
	repository string // the last component
	variable   string // has the version in the official image, and in those derived from it
	series     int    // how many numbers of a version identify the series
}

var programs = []program{
	{"cassandra", "CASSANDRA_VERSION", 1},
	{"couchdb", "COUCHDB_VERSION", 1},
	{"ghost", "GHOST_VERSION", 1},
	{"influxdb", "INFLUXDB_VERSION", 1},
	{"mariadb", "MARIADB_VERSION", 2},
	{"mongo", "MONGO_VERSION", 2},
	{"mysql", "MYSQL_VERSION", 2},
	{"nextcloud", "NEXTCLOUD_VERSION", 1},
	{"postgres", "PG_VERSION", 1},
	{"rabbitmq", "RABBITMQ_VERSION", 2},
	{"redis", "REDIS_VERSION", 1},
	{"valkey", "VALKEY_VERSION", 1},
}

// Collations is the result of VersionChanges for a PostgreSQL with another C library. Text may then sort
// differently, which silently invalidates indexes.
const Collations = "PostgreSQL's Debian release and thus its collations"

// VersionChanges describes the changes of version that only a user may install. Each completes the
// phrase "it changes".
func VersionChanges(reference string, running, next Build) (changes []string) {
	repository, _ := splitReference(reference)
	name := path.Base(repository)
	label := newStep(running.Label, next.Label)
	own := strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "_VERSION"
	steps := []step{label, newStep(running.variable(own), next.variable(own))}

	for _, p := range programs {
		s := newStep(running.variable(p.variable), next.variable(p.variable))
		if s.precision() == 0 && name == p.repository && label.precision() > 1 { // another publisher's image
			s = label
		}
		if s.direction(p.series) > 0 {
			changes = append(changes, fmt.Sprintf("the major version of %s from %s to %s", p.repository, s.from, s.to))
		}
		steps = append(steps, s)
	}

	if debianOfPostgres(running) != debianOfPostgres(next) {
		changes = append(changes, Collations)
	}
	if text := downgrade(steps, running.Created, next.Created); text != "" {
		changes = append(changes, text)
	}
	return changes
}

// firstBuildYear is when Docker appeared. Reproducible builds have a fixed date before it.
const firstBuildYear = 2013

// downgrade describes a move to an older image, or returns "". The dates count only if no version changes.
func downgrade(steps []step, running, next time.Time) string {
	advances := false
	for _, s := range steps {
		direction := s.direction(s.precision())
		if direction < 0 {
			return fmt.Sprintf("from version %s to the older version %s", s.from, s.to)
		}
		advances = advances || direction > 0
	}

	if !advances && next.Year() >= firstBuildYear && next.Before(running) {
		return "to an older build from " + next.UTC().Format(time.DateOnly)
	}
	return ""
}

// debianOfPostgres returns "12" for both 17.5-1.pgdg120+1 and 17.6-1.pgdg12+1, and "" for other images.
func debianOfPostgres(b Build) string {
	_, release, _ := strings.Cut(b.variable("PG_VERSION"), "pgdg")
	return release[:min(len(release), 2)]
}

// A step is a pair of versions, either of which may be unknown.
type step struct{ from, to version }

func newStep(from, to string) step { return step{parseVersion(from), parseVersion(to)} }

// precision returns how many numbers both versions have.
func (s step) precision() int { return min(len(s.from), len(s.to)) }

// direction is positive if the first numbers of the version increase, and negative if they decrease.
func (s step) direction(numbers int) int {
	n := min(numbers, s.precision())
	return slices.Compare(s.to[:n], s.from[:n])
}

// A version is a list of numbers. It is empty if it is unknown.
type version []int

// The first number is shorter than an abbreviated commit hash.
var versionPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:\d+:|v)?(\d{1,6}(?:\.\d{1,9}){0,3})(?:$|[-+~_.])`)
})

// parseVersion returns the numbers in a text such as "v2.1" or "1:11.4.2+maria~ubu2404".
func parseVersion(text string) (v version) {
	match := versionPattern().FindStringSubmatch(text)
	if match == nil {
		return nil
	}
	for digits := range strings.SplitSeq(match[1], ".") {
		n, _ := strconv.Atoi(digits) // at most nine digits
		v = append(v, n)
	}
	return v
}

func (v version) String() string {
	var numbers []string
	for _, n := range v {
		numbers = append(numbers, strconv.Itoa(n))
	}
	return strings.Join(numbers, ".")
}

// splitReference splits a reference that has no digest. The tag may be empty.
func splitReference(reference string) (repository, tag string) {
	dir, last := path.Split(reference)
	name, tag, _ := strings.Cut(last, ":")
	return dir + name, tag
}
