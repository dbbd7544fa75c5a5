package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// The kinds that configure notifications.
const (
	KindNotificationTarget  = "NotificationTarget"
	KindNotificationSilence = "NotificationSilence"
)

// NotificationTargetKind describes NotificationTargets.
func NotificationTargetKind() *kind.Kind {
	k := internalKind(KindNotificationTarget, "")
	return kind.New(k, kind.Parts[NotificationTarget]{})
}

// NotificationSilenceKind describes NotificationSilences.
func NotificationSilenceKind() *kind.Kind {
	k := internalKind(KindNotificationSilence, "")
	return kind.New(k, kind.Parts[NotificationSilence]{})
}

// A NotificationTarget receives a message when an incident begins and when it ends.
type NotificationTarget struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              NotificationTargetSpec   `json:"spec"`
	Status            NotificationTargetStatus `json:"status,omitzero"`
}

// NotificationTargetSpec holds the settings of a target that are not secret.
type NotificationTargetSpec struct {
	Type        string          `json:"type"`
	Secret      string          `json:"secret"`      // in the system namespace; holds the URL and the password
	Destination string          `json:"destination"` // for display
	From        string          `json:"from,omitempty"`
	To          []string        `json:"to,omitempty"`
	Label       string          `json:"label,omitempty"` // identifies the cluster in messages
	After       metav1.Duration `json:"after"`           // how long a problem must last
	// Paused is set by a restore. The heartbeats of a rehearsal would hide the loss of the original
	// cluster.
	Paused bool `json:"paused,omitempty"`
}

// NotificationTargetStatus records the deliveries to a target, so that the next leader neither
// repeats nor omits any.
type NotificationTargetStatus struct {
	Incidents []Incident  `json:"incidents,omitempty"` // until their resolution is delivered
	LastSent  metav1.Time `json:"lastSent,omitzero"`
	Error     string      `json:"error,omitempty"` // of the last attempt; never contains the URL
}

// An Incident is a problem that has lasted long enough to be reported.
type Incident struct {
	ID        string      `json:"id"`
	Problem   string      `json:"problem"` // the ID of the root cause
	Namespace string      `json:"namespace,omitempty"`
	Object    string      `json:"object,omitempty"`
	Summary   string      `json:"summary"`
	Effects   []string    `json:"effects,omitempty"` // dropped once Sent is set
	Remedy    string      `json:"remedy,omitempty"`
	Since     metav1.Time `json:"since"`
	Sent      bool        `json:"sent,omitempty"` // the target has accepted the first message
	Ended     metav1.Time `json:"ended,omitzero"`
	Notice    bool        `json:"notice,omitempty"` // it reports an event, so it has no second message

	Log     []string `json:"log,omitempty"` // of a failed service; dropped once Sent is set
	Impacts []Impact `json:"impacts,omitempty"`
	// PartOf is the ID of the incident whose first message has reported this one.
	PartOf string `json:"partOf,omitempty"`
}

// An Impact is the effect of an incident on the users of one project.
type Impact struct {
	Project string `json:"project"` // the namespace
	Text    string `json:"text"`    // a sentence that names the project
	// Ongoing is set if the project had not recovered when Text was written.
	Ongoing bool `json:"ongoing,omitempty"`
}

// A NotificationSilence keeps problems from becoming incidents for some time.
type NotificationSilence struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              NotificationSilenceSpec `json:"spec"`
}

// NotificationSilenceSpec selects problems. An empty field matches all problems.
type NotificationSilenceSpec struct {
	Namespace string      `json:"namespace,omitempty"`
	Object    string      `json:"object,omitempty"` // such as "deployment/web"
	Until     metav1.Time `json:"until"`
}

// Covers reports whether the silence applies to a problem of an object at the given time.
func (s *NotificationSilenceSpec) Covers(namespace, object string, now time.Time) bool {
	return now.Before(s.Until.Time) && (s.Namespace == "" || s.Namespace == namespace) && (s.Object == "" || s.Object == object)
}
