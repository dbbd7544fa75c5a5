package autoupdate

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/project/timewindow"
)

const (
	day = 24 * time.Hour
	// webRoot is the volume into which the images of installOnce copy their code, unless it has some.
	webRoot = "/var/www/html"
)

// installOnce has the names of programs by the last component of their repository.
var installOnce = map[string]string{"wordpress": "WordPress", "joomla": "Joomla", "matomo": "Matomo"}

// Caveats returns why a rule may bring fewer updates than its user expects. mounts lists the paths at
// which its services have volumes. Rules with the same schedule return the same text about it.
func (r *Rule) Caveats(mounts []string) (caveats []string) {
	repository, tag := splitReference(r.Reference)
	name := path.Base(repository)
	services := strings.Join(r.Services, ", ")

	if isExactVersion(name, tag) {
		caveats = append(caveats, fmt.Sprintf("updates never bring a newer version of %s, because the tag %s is an exact version; "+
			"follow a tag that moves, or edit this one for each release", services, tag))
	}
	if program := installOnce[name]; program != "" && !strings.HasPrefix(tag, "cli") && slices.Contains(mounts, webRoot) {
		caveats = append(caveats, fmt.Sprintf("updates of %s do not update %s itself, because the official image leaves the code in the volume at %s alone; "+
			"use %[2]s's own updater too", services, program, webRoot))
	}
	if wait := r.longestWait(); wait > 7*day {
		caveats = append(caveats, fmt.Sprintf("weekly images can wait for months or never be installed, because with this min_age and the update window %q, "+
			"an image must keep its tag for up to %d days; lower min_age, or add days to the window", r.Window, int((wait+day-1)/day)))
	}
	return caveats
}

// datedRelease matches tags such as MinIO's RELEASE.2025-04-22T22-12-26Z.
var datedRelease = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^RELEASE\.\d{4}-\d\d-\d\dT`) })

// isExactVersion reports whether a tag names one release, so that it gets at most rebuilds.
func isExactVersion(name, tag string) bool {
	if datedRelease().MatchString(tag) {
		return true
	}

	v := parseVersion(tag)
	if name == "postgres" && len(v) == 2 {
		return v[0] >= 10 // earlier releases have three numbers
	}
	return len(v) >= 3
}

// longestWait returns how long a new image may have to keep its tag to be installed automatically.
func (r *Rule) longestWait() time.Duration {
	window, err := timewindow.Parse(r.Window, func(string) (*time.Location, bool) { return time.UTC, true })
	if err != nil || r.Mode != Auto {
		return 0
	}

	var gap time.Duration
	_, closed := window.Next(time.Unix(0, 0))
	for range 7 {
		opens, closes := window.Next(closed)
		gap = max(gap, opens.Sub(closed))
		closed = closes
	}
	return r.MinAge + gap
}
