package cluster

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schedule"
	"github.com/skein-dev/skein/internal/project/timewindow"
)

const (
	// KindRebootWindow is the name of the kind RebootWindow.
	KindRebootWindow = "RebootWindow"
	// RebootWindowName is the name of the only RebootWindow.
	RebootWindowName = "default"
)

// RebootWindowKind describes the RebootWindow.
func RebootWindowKind() *kind.Kind {
	k := internalKind(KindRebootWindow, "")
	return kind.New(k, kind.Parts[RebootWindow]{})
}

// A RebootWindow is the time in which the leader reboots the hosts that need a reboot.
type RebootWindow struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Window            string `json:"window"` // see ParseWindow
}

// A Window is a period of time that recurs on some days of the week.
type Window = timewindow.Window

// ParseWindow is timewindow.Parse with the cluster's time zones.
func ParseWindow(text string) (*Window, error) { return timewindow.Parse(text, schedule.Zone) }
