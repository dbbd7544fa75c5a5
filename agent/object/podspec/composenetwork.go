package podspec

import (
	"regexp"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Annotations that give a Pod or template the DNS and host names that its Docker container would
// have.
const (
	// AnnotationNetworks lists the Pod's Compose networks, separated by commas. The Pod resolves the
	// names on these networks, and its dnsConfig.nameservers resolve all other names.
	AnnotationNetworks = "compose.skein.dev/networks"
	// AnnotationLinks lists names that only this Pod resolves, as ALIAS=NAME or ALIAS=ADDRESS.
	AnnotationLinks = "compose.skein.dev/links"
	// AnnotationHostname replaces spec.hostname. It may contain dots, underscores and capitals.
	AnnotationHostname = "compose.skein.dev/hostname"
	// AnnotationDomainname is the NIS domain name, and the domain of the host name in /etc/hosts.
	AnnotationDomainname = "compose.skein.dev/domainname"
)

// MaxComposeNames limits the entries of each list annotation.
const MaxComposeNames = 500

var composeName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`) })

// IsComposeName reports whether name is valid for a Compose network or a name on one.
func IsComposeName(name string) bool { return len(name) <= 253 && composeName().MatchString(name) }

// SplitList returns the entries of a comma-separated annotation.
func SplitList(value string) []string {
	if value == "" {
		return nil
	}
	return strings.Split(value, ",")
}

// Links returns the targets of AnnotationLinks by alias, in lower case.
func Links(annotations map[string]string) map[string]string {
	links := map[string]string{}
	for _, entry := range SplitList(strings.ToLower(annotations[AnnotationLinks])) {
		alias, target, _ := strings.Cut(entry, "=")
		links[alias] = target
	}
	return links
}

// ValidateComposeNetwork validates the annotations above. path is the field path of the
// annotations.
func ValidateComposeNetwork(p *schema.Problems, annotations map[string]string, path string) {
	for _, key := range []string{AnnotationHostname, AnnotationDomainname} {
		if name := annotations[key]; name != "" && (len(name) > maxHostname || !IsComposeName(name)) {
			p.Add(schema.Keyed(path, key), "%q: must be at most %d letters, digits, dots, hyphens and underscores", schema.Clip(name), maxHostname)
		}
	}
	networks, links := SplitList(annotations[AnnotationNetworks]), SplitList(annotations[AnnotationLinks])
	if len(networks) > MaxComposeNames || len(links) > MaxComposeNames {
		p.Add(path, "more than %d networks or links", MaxComposeNames)
		return
	}
	for _, name := range networks {
		if !IsComposeName(name) {
			p.Add(schema.Keyed(path, AnnotationNetworks), "%q is not a valid network name", schema.Clip(name))
		}
	}
	for _, entry := range links {
		if alias, target, _ := strings.Cut(entry, "="); !IsComposeName(alias) || !IsComposeName(target) {
			p.Add(schema.Keyed(path, AnnotationLinks), "%q: must be ALIAS=NAME or ALIAS=ADDRESS", schema.Clip(entry))
		}
	}
}
