package podspec

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/skein-dev/skein/agent/object/schema"
)

// AnnotationSettings, followed by a container's name, holds the Docker container settings that have
// no Kubernetes field. It is set on a Pod or a Pod template; see [ParseSettings].
const AnnotationSettings = "compose.skein.dev/settings."

// AnnotationReplicaHostnames lists the host names of a service's first replicas, separated by commas. It
// applies to the Pods that have volumes of their own, because only those have an index.
const AnnotationReplicaHostnames = "compose.skein.dev/replica-hostnames"

// The values of Settings.LogDriver.
const (
	LogJournald = "journald" // the output also goes to the host's journal
	LogNone     = "none"     // the output is discarded
)

// DefaultPIDs limits the processes of a container, so that a fork bomb cannot exhaust the node.
const DefaultPIDs = 4096

// Settings is a parsed AnnotationSettings. Zero values are unset.
type Settings struct {
	PIDs        int64
	CPUSet      string // in the kernel's list format: "0-2,5"
	OOMScoreAdj *int
	Umask       *uint32
	LogBytes    int64
	LogDriver   string   // LogJournald or LogNone
	LogName     string   // Docker's name of the container, for the journal
	LogTag      string   // see journal.Source
	Groups      []string // supplementary groups, by their names in the image
}

// RaisesLimits reports whether the settings favor the container at the node's expense. The
// namespace must then allow the capability SYS_RESOURCE.
func (s Settings) RaisesLimits() bool {
	return s.PIDs > DefaultPIDs || s.OOMScoreAdj != nil && *s.OOMScoreAdj < 0
}

var cpuList = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\d{1,4}(-\d{1,4})?(,\d{1,4}(-\d{1,4})?)*$`)
})

// ParseSettings parses space-separated NAME=VALUE pairs: pids, cpuset, oom-score-adj, umask (octal),
// log-bytes, log-driver, log-name and log-tag (both escaped as in a URL's query), and group, which may be
// repeated.
func ParseSettings(text string) (Settings, error) {
	var s Settings
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		if err := s.set(name, value); err != nil {
			return Settings{}, fmt.Errorf("%q: %w", schema.Clip(pair), err)
		}
	}
	return s, nil
}

func (s *Settings) set(name, value string) (err error) {
	switch name {
	case "pids":
		s.PIDs, err = parseBetween(value, 1, 1<<22) // the kernel's PID_MAX_LIMIT
	case "log-bytes":
		s.LogBytes, err = parseBetween(value, 1, 1<<40)
	case "log-driver":
		s.LogDriver = value
		if value != LogJournald && value != LogNone {
			return errors.New("must be journald or none")
		}
	case "log-name":
		s.LogName, err = parseLine(value)
	case "log-tag":
		s.LogTag, err = parseLine(value)
	case "oom-score-adj":
		var n int64
		n, err = parseBetween(value, -1000, 1000)
		s.OOMScoreAdj = new(int(n))
	case "umask":
		n, err := strconv.ParseUint(value, 8, 9)
		if err != nil {
			return errors.New("must be an octal number up to 777")
		}
		s.Umask = new(uint32(n))
	case "cpuset":
		s.CPUSet = value
		if !cpuList().MatchString(value) {
			return errors.New("must be a list of CPUs, such as 0-2,5")
		}
	case "group":
		s.Groups = append(s.Groups, value)
		if !userPattern().MatchString(value) || strings.Contains(value, ":") {
			return errors.New("must be a group name")
		}
	default:
		return errors.New("must be pids, cpuset, oom-score-adj, umask, log-bytes, log-driver, log-name, log-tag or group")
	}
	return err
}

func parseLine(escaped string) (string, error) {
	const maxBytes = 256
	text, err := url.QueryUnescape(escaped)
	if err != nil || len(text) > maxBytes || strings.ContainsFunc(text, unicode.IsControl) {
		return "", fmt.Errorf("must be an escaped line of at most %d bytes", maxBytes)
	}
	return text, nil
}

func parseBetween(value string, low, high int64) (int64, error) {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("must be a number from %d to %d", low, high)
	}
	return n, nil
}

// SameSettings reports whether two sets of annotations have the same container settings.
func SameSettings(a, b map[string]string) bool { return samePrefixed(AnnotationSettings, a, b) }
