package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/timewindow"
)

// Keys in x-skein, and their options.
const (
	updateKey     = "update"
	optionMode    = "mode"
	optionWindow  = "window"
	optionMinAge  = "min_age"
	optionPolling = "interval"

	trialKey        = "trial"
	optionSettle    = "settle"
	optionDeadline  = "deadline"
	optionIsolate   = "isolate"
	optionCheck     = "check"
	optionCheckPath = "path"
	optionCheckText = "text"
)

var (
	updateOptionNames = []string{optionMode, optionWindow, optionMinAge, optionPolling}
	trialOptionNames  = []string{optionSettle, optionDeadline, optionIsolate, optionCheck}
)

const (
	day           = 24 * time.Hour
	maxUpdateTime = 365 * day
)

// updateOptions is one x-skein.update. Options that it does not set are zero.
type updateOptions struct {
	at               string
	mode             autoupdate.Mode
	window           string
	minAge, interval *time.Duration
}

// An optionMap is a mapping in x-skein.
type optionMap struct {
	c      *converter
	path   []string // ends with the mapping's key
	values map[string]any
}

func (m optionMap) refuse(option, hint, problem string) {
	m.c.refuse(m.c.sources.at(append(slices.Clone(m.path), option)...), hint, "%s.%s.%s: %s", extensionKey, m.path[len(m.path)-1], option, problem)
}

func (m optionMap) checkNames(known []string) {
	for _, option := range sortedKeys(m.values) {
		if !slices.Contains(known, option) {
			m.refuse(option, suggest(option, known), "unknown option")
		}
	}
}

func suggest(typed string, known []string) string {
	if near := textutil.Nearest(typed, known); near != "" {
		return "did you mean " + near + "?"
	}
	last := len(known) - 1
	return "use " + strings.Join(known[:last], ", ") + " or " + known[last]
}

// duration returns the value of an option, or nil. most is a number of whole days.
func (m optionMap) duration(option string, least, most time.Duration) *time.Duration {
	value, set := m.values[option]
	if !set {
		return nil
	}

	var parsed types.Duration
	err := parsed.DecodeMapstructure(fmt.Sprint(value))
	d := time.Duration(parsed)
	if err != nil || d < least || d > most {
		m.refuse(option, "use a value such as 30s, 10m, 6h or 1d", fmt.Sprintf("%s is not a duration between %s and %dd", quote(fmt.Sprint(value)), least, most/day))
		return nil
	}
	return &d
}

// readUpdateOptions reads the x-skein.update of the mapping at path.
func (c *converter) readUpdateOptions(extensions types.Extensions, path ...string) updateOptions {
	options, _ := extensions[extensionKey].(map[string]any)
	value, set := options[updateKey]
	if !set {
		return updateOptions{}
	}

	m := optionMap{c: c, path: append(path, extensionKey, updateKey)}
	m.values, _ = value.(map[string]any)
	if m.values == nil {
		m.values = map[string]any{optionMode: value}
	}
	m.checkNames(updateOptionNames)

	out := updateOptions{
		at:       c.sources.at(m.path...),
		minAge:   m.duration(optionMinAge, 0, maxUpdateTime),
		interval: m.duration(optionPolling, autoupdate.MinInterval, maxUpdateTime),
	}
	if mode, set := m.values[optionMode]; set {
		out.mode = c.updateMode(out.at, mode)
	}
	if window, set := m.values[optionWindow]; set {
		out.window = strings.Join(strings.Fields(fmt.Sprint(window)), " ")
		if _, err := timewindow.Parse(out.window, findZone); err != nil {
			m.refuse(optionWindow, `use a value such as "sat,sun 03:00-05:00 Europe/Berlin"`, err.Error())
		}
	}
	return out
}

func (c *converter) updateMode(at string, value any) autoupdate.Mode {
	text := fmt.Sprint(cmp.Or(value, ""))
	modes := []string{string(autoupdate.Auto), string(autoupdate.Notify), string(autoupdate.Off)}
	if slices.Contains(modes, text) {
		return autoupdate.Mode(text)
	}
	if text != "false" { // some YAML tools rewrite off
		c.refuse(at, suggest(text, modes), "%s.%s: unknown mode %s", extensionKey, updateKey, quote(text))
	}
	return autoupdate.Off
}

// findZone accepts every name if this computer has no time zone database. The leader has its own.
func findZone(name string) (*time.Location, bool) {
	if _, err := time.LoadLocation("Europe/London"); err != nil {
		return time.UTC, true
	}
	zone, err := time.LoadLocation(name)
	return zone, err == nil && name != "Local"
}

// readTrialOptions reads the top-level x-skein.trial.
func (c *converter) readTrialOptions() autoupdate.Trial {
	options, _ := c.project.Extensions[extensionKey].(map[string]any)
	m := optionMap{c: c, path: []string{extensionKey, trialKey}}
	m.values, _ = options[trialKey].(map[string]any)
	if m.values == nil && options[trialKey] != nil {
		c.refuse(c.sources.at(m.path...), `use "trial: {settle: 30s, deadline: 10m}"; "skein apply --trial" starts a trial`, "%s.%s must be a mapping", extensionKey, trialKey)
	}
	m.checkNames(trialOptionNames)

	trial := autoupdate.Trial{
		Settle:        durationOr(0, m.duration(optionSettle, time.Second, day)),
		Deadline:      durationOr(0, m.duration(optionDeadline, time.Second, day)),
		Unisolated:    m.isFalse(optionIsolate),
		AllowOverlays: true,
	}
	trial.CheckPath, trial.CheckText = m.pageCheck()
	return trial
}

// isFalse reports whether an option is turned off. A variable gives it as a string.
func (m optionMap) isFalse(option string) bool {
	value, set := m.values[option]
	text := fmt.Sprint(value)
	if set && text != "true" && text != "false" {
		m.refuse(option, "use true or false", quote(text)+" is not a boolean")
	}
	return text == "false"
}

// pageCheck reads x-skein.trial.check.
func (m optionMap) pageCheck() (path, text string) {
	const hint = `use a value such as "check: {path: /login, text: Sign in}"`

	value, set := m.values[optionCheck]
	if !set {
		return "", ""
	}
	values, _ := value.(map[string]any)
	path, hasPath := values[optionCheckPath].(string)
	text, hasText := values[optionCheckText].(string)
	if !hasPath || !hasText || len(values) != 2 {
		m.refuse(optionCheck, hint, "it needs a path and a text as strings, and nothing else")
		return "", ""
	}

	if err := autoupdate.ValidateCheck(path, text); err != nil {
		m.refuse(optionCheck, hint, err.Error())
	}
	return path, text
}

// durationOr returns the first of values that is set, or else fallback.
func durationOr(fallback time.Duration, values ...*time.Duration) time.Duration {
	return *cmp.Or(cmp.Or(values...), &fallback)
}

// recordExposed adds the exposed ports of the services in one Pod to those that a trial checks.
func (c *converter) recordExposed(group []types.ServiceConfig) {
	for i := range group {
		for _, port := range tcpPorts(group[i].Expose) {
			c.out.Trial.Exposed = append(c.out.Trial.Exposed, fmt.Sprintf("%s:%d", objectName(group[0].Name), port))
		}
		for _, entry := range group[i].Expose {
			if ports := parseExposed(entry); len(ports) == 1 && ports[0].Protocol == "udp" {
				c.out.Trial.Exposed = append(c.out.Trial.Exposed, fmt.Sprintf("%s:%d/udp", objectName(group[0].Name), ports[0].Number))
			}
		}
	}
}
