// Package autoupdate has what the Compose converter and the leader share about automatic updates: a
// project's policy, the values that are derived from digests, and the comparison of two images.
package autoupdate

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A project with updates has a ConfigMap with its Policy. It may also have a Secret with its Formulas,
// which contain the values of variables. No workload reads either.
const (
	ObjectName  = "compose.updates"
	PolicyKey   = "policy"
	FormulasKey = "formulas"
	// Label marks both objects. Its value is their key.
	Label = "compose.skein.dev/updates"
)

// Defaults and limits of a Rule.
const (
	DefaultWindow   = "daily 03:00-05:00"
	DefaultMinAge   = 3 * 24 * time.Hour
	DefaultInterval = 6 * time.Hour
	MinInterval     = time.Second
)

// A Mode is the response to a new image.
type Mode string

// The modes, as in a Compose file.
const (
	Auto   Mode = "auto"
	Notify Mode = "notify"
	Off    Mode = "off"
)

// A Policy lists the tags that a project follows.
type Policy struct {
	Rules []Rule `json:"rules"`
	Trial Trial  `json:"trial,omitzero"`
	// Services outlives the history of releases, which a backup does not contain. Its keys are app labels.
	Services map[string]Service `json:"services,omitempty"`
	// LabelsApplied is set if a service has a LabelLimit, and Rules accounts for it. The converter of 0.6.0
	// ignores those labels.
	LabelsApplied bool `json:"labelsApplied,omitempty"`
}

// A Rule applies to all services that use a reference. Its fields include the defaults.
type Rule struct {
	Reference string        `json:"reference"` // as one of the services writes it
	Services  []string      `json:"services"`  // as named in the file
	Mode      Mode          `json:"mode"`      // never Off
	Window    string        `json:"window"`    // see timewindow.Parse
	MinAge    time.Duration `json:"minAge"`
	Interval  time.Duration `json:"interval"`
	// Overridden lists the fields of the image that the converter has not read.
	Overridden []Field `json:"overridden,omitempty"`
}

// Trial holds the settings of a project's trials. Zero selects the default.
type Trial struct {
	Settle   time.Duration `json:"settle,omitempty"`
	Deadline time.Duration `json:"deadline,omitempty"`

	// See skeinv1.TrialOptions for these fields.
	AllowOverlays bool     `json:"allowOverlays,omitempty"`
	Unisolated    bool     `json:"unisolated,omitempty"`
	CheckPath     string   `json:"checkPath,omitempty"`
	CheckText     string   `json:"checkText,omitempty"`
	Exposed       []string `json:"exposed,omitempty"`
}

// Options returns the settings for a request.
func (t Trial) Options() *skeinv1.TrialOptions {
	return &skeinv1.TrialOptions{
		SettleMs: t.Settle.Milliseconds(), DeadlineMs: t.Deadline.Milliseconds(),
		AllowOverlays: t.AllowOverlays, Unisolated: t.Unisolated, CheckPath: t.CheckPath, CheckText: t.CheckText, Exposed: t.Exposed,
	}
}

// A Service is what a release records about a workload.
type Service struct {
	Needs        []depgraph.Edge `json:"needs,omitempty"`
	SetsReplicas bool            `json:"setsReplicas,omitempty"`
}

// ParsePolicy decodes the value of PolicyKey. It does not check the windows.
func ParsePolicy(text string) (*Policy, error) {
	var p Policy
	if err := json.Unmarshal([]byte(text), &p); err != nil {
		return nil, fmt.Errorf("decode configmap/%s: %w", ObjectName, err)
	}

	for _, r := range p.Rules {
		knownMode := r.Mode == Auto || r.Mode == Notify
		if !knownMode || r.MinAge < 0 || r.Interval < MinInterval {
			return nil, fmt.Errorf("configmap/%s has invalid settings for %.200q", ObjectName, r.Reference)
		}
	}
	return &p, nil
}
