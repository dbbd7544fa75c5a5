package compose

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
)

// settingsAnnotation is the prefix of an annotation key that ends with a container's name. The
// value lists the container's settings for which Kubernetes has no field.
const settingsAnnotation = "compose.skein.dev/settings."

var cpuList = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\d+(-\d+)?(,\d+(-\d+)?)*$`) })

// settings annotates the Pod with the settings of a service's container.
func (p *pod) settings(s types.ServiceConfig) {
	var pairs []string
	set := func(name string, value any) { pairs = append(pairs, fmt.Sprint(name, "=", value)) }
	if s.PidsLimit > 0 {
		set("pids", s.PidsLimit)
	} else if s.Deploy != nil && s.Deploy.Resources.Limits != nil && s.Deploy.Resources.Limits.Pids > 0 {
		set("pids", s.Deploy.Resources.Limits.Pids)
	}
	if cpuList().MatchString(s.CPUSet) {
		set("cpuset", s.CPUSet)
	} else if s.CPUSet != "" {
		p.c.refuse(p.at(s, "cpuset"), "use a list such as 0-2,5", "cpuset: %s is not a list of CPUs", quote(s.CPUSet))
	}
	if s.OomScoreAdj != 0 {
		set("oom-score-adj", s.OomScoreAdj)
	} else if p.c.raisesOOMScore() {
		set("oom-score-adj", 0)
	}
	if s.Umask != nil && *s.Umask != 0o022 {
		set("umask", fmt.Sprintf("%03o", *s.Umask))
	}
	if size := p.logBytes(s); size > 0 {
		set("log-bytes", size)
	}
	p.logSettings(s, func(name, value string) { set(name, url.QueryEscape(value)) })
	for _, group := range s.GroupAdd {
		if _, err := strconv.Atoi(group); err != nil {
			set("group", group)
		}
	}
	put(p.annotations, settingsAnnotation+objectName(s.Name), strings.Join(pairs, " "))
}

// raisesOOMScore reports whether any service sets a positive oom_score_adj, so that it is
// OOM-killed before the others. The other services must then get Docker's default of 0, because a
// Pod without a memory request would otherwise have the highest score.
func (c *converter) raisesOOMScore() bool {
	for _, s := range c.project.Services {
		if s.OomScoreAdj > 0 {
			return true
		}
	}
	return false
}

// logBytes returns max-size times max-file, or 0 if the service sets no size.
func (p *pod) logBytes(s types.ServiceConfig) int64 {
	if s.Logging == nil {
		return 0
	}
	size := s.Logging.Options["max-size"]
	files := cmp.Or(s.Logging.Options["max-file"], "1")
	if s.Logging.Driver == "local" && len(s.Logging.Options) > 0 { // this driver has different defaults
		size, files = cmp.Or(size, "20m"), cmp.Or(s.Logging.Options["max-file"], "5")
	}
	if size == "" || size == "-1" {
		return 0
	}
	var bytes types.UnitBytes
	count, err := strconv.ParseUint(files, 10, 16)
	if err != nil || count == 0 || bytes.DecodeMapstructure(size) != nil || bytes <= 0 || bytes > 1<<40 {
		p.c.refuse(p.at(s, "logging", "options"), `use values such as max-size: 10m and max-file: "3"`, "logging.options: max-size %s or max-file %s is not valid", quote(size), quote(files))
		return 0
	}
	return min(int64(bytes)*int64(count), 1<<40)
}
