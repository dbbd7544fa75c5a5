package compose

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
)

// The log drivers that change where output goes.
const (
	LogJournald = "journald"
	LogNone     = "none"
)

// tagField matches the parts of a tag's template that a node can fill in.
var tagField = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\{\{\s*(\.(?:ID|FullID|Name|ImageName|DaemonName))\s*\}\}`)
})

// SupportsLogTag reports whether skein can evaluate the option tag of the driver journald.
func SupportsLogTag(tag string) bool {
	return !strings.Contains(tagField().ReplaceAllString(tag, ""), "{{")
}

// logDriver returns LogJournald or LogNone if the service has that driver, and it applies. Otherwise it returns "".
func (c *converter) logDriver(s types.ServiceConfig) string {
	if s.Logging == nil || c.isFromEarlierRelease() {
		return ""
	}

	switch driver := s.Logging.Driver; {
	case driver == LogNone:
		return driver
	case driver == LogJournald && c.placing != nil: // only an administrator can place a project
		return driver
	}
	return ""
}

// logSettings passes the settings for a service's log driver to set, and warns about those that are ignored.
func (p *pod) logSettings(s types.ServiceConfig, set func(name, value string)) {
	if s.Logging == nil {
		return
	}

	driver := p.c.logDriver(s)
	if written := s.Logging.Driver; driver == "" && !slices.Contains([]string{"", "json-file", "local"}, written) {
		p.c.warn(p.at(s, "logging", "driver"), `logging.driver: %s is ignored: logs are stored on the node; read them with "skein logs"`, written)
	}
	if driver != "" {
		set("log-driver", driver)
	}
	if driver == LogJournald {
		set("log-name", cmp.Or(s.ContainerName, p.c.project.Name+"-"+s.Name+"-1"))
	}

	for _, name := range sortedKeys(s.Logging.Options) {
		value := s.Logging.Options[name]
		switch {
		case slices.Contains([]string{"max-size", "max-file", "compress"}, name):
		case name == "tag" && driver == LogJournald && SupportsLogTag(value):
			set("log-tag", tagField().ReplaceAllString(value, "{{$1}}"))
		default:
			p.c.warn(p.at(s, "logging", "options", name), "logging.options.%s is ignored: logs are stored unmodified, up to a total size of max-size times max-file", name)
		}
	}
}

// KeepOutput removes the log driver none from the annotations of a Pod template, for a Pod whose output goes
// to the user's terminal.
func KeepOutput(annotations map[string]any) {
	for key, value := range annotations {
		if text, ok := value.(string); ok && strings.HasPrefix(key, settingsAnnotation) {
			pairs := slices.DeleteFunc(strings.Fields(text), func(pair string) bool { return pair == "log-driver="+LogNone })
			annotations[key] = strings.Join(pairs, " ")
		}
	}
}
