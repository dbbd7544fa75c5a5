// Package health reads the state of a custom object from its status conditions. Operators choose
// their own condition types, so the package relies on the types that are in common use.
package health

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// A Condition is an entry of status.conditions.
type Condition struct {
	Type               string `json:"type"`
	Status             string `json:"status"`
	Reason             string `json:"reason"`
	Message            string `json:"message"`
	LastTransitionTime string `json:"lastTransitionTime"`
}

// The condition types that indicate a healthy object if they are true, and those that indicate a
// failure. More significant types come first.
var (
	goodTypes = []string{"Ready", "Available", "Healthy", "Reconciled", "Synced", "Established", "NamesAccepted"}
	badTypes  = []string{"Stalled", "Degraded", "Failed"}
)

const maxMessage = 300 // bytes

// Since returns the time of the last transition, or the zero time if it is unknown.
func (c *Condition) Since() time.Time {
	at, _ := time.Parse(time.RFC3339, c.LastTransitionTime)
	return at
}

// Failing reports whether the condition indicates a problem.
func (c *Condition) Failing() bool {
	return c.Status == "False" && slices.Contains(goodTypes, c.Type) || c.Status == "True" && slices.Contains(badTypes, c.Type)
}

// State returns the condition as an adjective, such as "not Ready".
func (c *Condition) State() string {
	if c.Status == "False" {
		return "not " + c.Type
	}
	return c.Type
}

// Detail returns the reason and the message on one line of limited length.
func (c *Condition) Detail() string {
	return kind.ClipTo(kind.OneLine(strings.Trim(c.Reason+": "+c.Message, ": ")), maxMessage)
}

// A Report holds the parts of an object that determine its health.
type Report struct {
	Kind       string
	Controller *metav1.OwnerReference // nil if there is none
	Deleting   bool
	Conditions []Condition
}

// Read returns the report for an object in JSON form. It skips values of an unexpected type, which
// the object's schema may allow.
func Read(body []byte) *Report {
	var obj struct {
		Kind     string `json:"kind"`
		Metadata struct {
			DeletionTimestamp *string                 `json:"deletionTimestamp"`
			OwnerReferences   []metav1.OwnerReference `json:"ownerReferences"`
		} `json:"metadata"`
		Status struct {
			Conditions []Condition `json:"conditions"`
		} `json:"status"`
	}
	_ = json.Unmarshal(body, &obj) // it continues after a value of the wrong type
	return &Report{
		Kind: obj.Kind, Controller: metav1.GetControllerOfNoCopy(&metav1.ObjectMeta{OwnerReferences: obj.Metadata.OwnerReferences}),
		Deleting:   obj.Metadata.DeletionTimestamp != nil,
		Conditions: slices.DeleteFunc(obj.Status.Conditions, func(c Condition) bool { return c.Type == "" }),
	}
}

// Summary returns the most significant failing condition or, if none is failing, the most
// significant one that confirms the object's health. It returns nil if there is neither.
func (r *Report) Summary() *Condition {
	var good *Condition
	for _, name := range slices.Concat(goodTypes, badTypes) {
		i := slices.IndexFunc(r.Conditions, func(c Condition) bool { return c.Type == name })
		switch {
		case i < 0:
		case r.Conditions[i].Failing():
			return &r.Conditions[i]
		case good == nil && r.Conditions[i].Status == "True":
			good = &r.Conditions[i]
		}
	}
	return good
}
