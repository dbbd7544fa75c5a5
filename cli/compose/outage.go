package compose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
)

// An Outage describes a service that stops before its replacement starts, although a few lines in
// the file would avoid that.
type Outage struct {
	Note          // Hint names those lines
	App    string // the workload
	AtOnce int    // how many replicas stop together; 0 means all
}

// Outages returns the Outage of each service that has a host name.
func (m *Manifest) Outages() []Outage {
	return slices.DeleteFunc(slices.Clone(m.outages), func(outage Outage) bool {
		return !slices.ContainsFunc(m.Objects, func(o Object) bool { return o.Fields["kind"] == "Ingress" && o.App() == outage.App })
	})
}

// recordOutage records the Outage of a Deployment, unless the user has chosen to stop first, or its
// Pods cannot or should not overlap.
func (p *pod) recordOutage(strategy appsv1.DeploymentStrategy) {
	s := p.group[0]
	order := updateOrder(s)
	switch {
	case order == "stop-first", order == startFirst && !p.recreates():
		return
	case p.exclusive, p.hostPorts, p.annotations["skein.dev/exclusive"] == "true":
		return
	case slices.ContainsFunc(p.soleWrites(), func(m volumeMount) bool { return !p.c.mayBeShared(m) }):
		return
	}

	atOnce := 0
	if strategy.RollingUpdate != nil {
		atOnce = int(strategy.RollingUpdate.MaxUnavailable.IntVal) // 0 for "100%"
	}
	p.c.out.outages = append(p.c.out.outages, Outage{App: p.app, AtOnce: atOnce, Note: Note{
		At: p.at(s), Text: s.Name + " was unavailable during the update, because it stops before its replacement starts", Hint: p.outageHint(),
	}})
}

// outageHint names the lines that the file lacks for an update without an outage.
func (p *pod) outageHint() string {
	s := p.group[0]
	var keys, volumes, additions []string
	if updateOrder(s) != startFirst {
		keys = append(keys, `"deploy: {update_config: {order: start-first}}"`)
	}
	if !p.isProbed() {
		keys = append(keys, "a healthcheck")
	}
	if len(keys) > 0 {
		additions = append(additions, strings.Join(keys, " and ")+" to the service")
	}

	for _, m := range p.soleWrites() {
		volume := "the mount at " + m.Target + " (in long syntax)"
		if m.isNamed() {
			volume = "the volume " + m.Source
		}
		if !slices.Contains(volumes, volume) {
			volumes = append(volumes, volume)
		}
	}
	condition := "run at once"
	if len(volumes) > 0 {
		condition = "safely write to the same files"
		additions = append(additions, `"x-skein: {writers: many}" to `+strings.Join(volumes, " and "))
	}
	return "if two copies of " + s.Name + " can " + condition + ", add " + strings.Join(additions, ", and ")
}

var (
	// databaseName matches the names of images, volumes and directories that suggest a database.
	databaseName = regexp.MustCompile(`(?i)db([^a-z]|$)|(^|[^a-z])(db|pg)|database|sql|postgres|mongo|redis|valkey|^/var/lib/`)
	// embeddedDatabase matches the variables that configure a database in a file.
	embeddedDatabase = regexp.MustCompile(`(?i)sqlite|[/=][^/@:]*\.db(\?|$)`)
)

// mayBeShared reports whether it is reasonable to suggest "writers: many" for a mount. Two writers
// corrupt a database, so any sign of one counts, and so does a VOLUME of the image.
func (c *converter) mayBeShared(m volumeMount) bool {
	source := m.Source
	switch {
	case m.isNamed():
		if defined := c.project.Volumes[m.Source]; bool(defined.External) || defined.DriverOpts["type"] != "" {
			return false // x-skein does not apply
		}
	case m.Type == types.VolumeTypeBind:
		if isFile(m.Source) {
			return false
		}
		source = c.displayPath(m.Source)
	}

	if image := c.image(m.owner); image != nil {
		overlaps := func(dir string) bool {
			return strings.HasPrefix(dir+"/", m.Target+"/") || strings.HasPrefix(m.Target, dir+"/")
		}
		if slices.ContainsFunc(image.Volumes, overlaps) {
			return false
		}
	}
	for name, value := range m.owner.Environment {
		if value != nil && embeddedDatabase.MatchString(name+"="+*value) {
			return false
		}
	}

	repository, _, _ := strings.Cut(m.owner.Image, "@")
	if colon := strings.LastIndexByte(repository, ':'); colon > strings.LastIndexByte(repository, '/') {
		repository = repository[:colon] // a tag may be a commit ID that contains "db"
	}
	return !slices.ContainsFunc([]string{repository, source, m.Target}, databaseName.MatchString)
}
